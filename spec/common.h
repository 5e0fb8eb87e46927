/* The macros that all models share. tests/simulation/spec/spin.py reads what they print. */

#define QUOTE(text) #text
#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define MIN(a, b) ((a) < (b) -> (a) : (b))

/* A named safety property, which must hold whenever this statement runs. */
#define require(name, condition) \
    if :: !(condition) -> printf(QUOTE(@violated name\n)); assert(false) :: else -> skip fi

/* A named situation that the search must reach, so that no property holds vacuously. */
#ifdef RECORD_WITNESSES
c_decl { extern int record_witness(const char *); }
#define witness(name, condition) \
    if :: (condition) -> c_code { if (!record_witness(#name)) uerror("stopped at witness"); } :: else -> skip fi
#else
#define witness(name, condition) skip
#endif
