/* A counter that rises by 1 or 2, to test the harness. */
#include "common.h"

byte count;

active proctype counter() {
end:
    do
    :: d_step { count < LIMIT -> count++; printf("@add 1 %d\n", count); witness(five, count == 5) }
    :: d_step { count < LIMIT -> count = count + 2; printf("@add 2 %d\n", count); require(below_ten, count < 10) }
    od
}
