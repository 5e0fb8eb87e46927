/* Linked into Spin's verifier, which calls it for each `witness` of spec/common.h that holds. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { WITNESSES_MAX = 256 };

/* Prints each name once. Returns 0 for the name in $STOP_AT_WITNESS, so that the search stops and the
 * verifier writes a trail to that witness. */
int record_witness(const char *name) {
    static const char *seen[WITNESSES_MAX]; /* string literals, so their addresses identify them */
    static int count;
    for (int i = 0; i < count; i++) {
        if (seen[i] == name) return 1;
    }
    const char *target = getenv("STOP_AT_WITNESS");
    if (target != nullptr && strcmp(target, name) == 0) return 0;
    if (count == WITNESSES_MAX) abort();
    seen[count++] = name;
    printf("witness: %s\n", name);
    return 1;
}
