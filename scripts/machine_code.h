/* Works around a bug in mypyc's C runtime. scripts/compile_modules.py includes this header in every C file.

In Python, a bytes slice that ends before it starts is empty. mypyc instead asks CPython for a bytes object of
negative length, which raises SystemError. These wrappers clamp the length to 0, but only for slices: if `from`
is NULL, a negative size is still an error. */

#ifndef RESPLOCK_MACHINE_CODE_H
#define RESPLOCK_MACHINE_CODE_H

#define PY_SSIZE_T_CLEAN
#include <Python.h>

static inline Py_ssize_t slice_length(const char *from, Py_ssize_t size) {
    return from != NULL && size < 0 ? 0 : size;
}

static inline PyObject *slice_of_bytes(const char *from, Py_ssize_t size) {
    return PyBytes_FromStringAndSize(from, slice_length(from, size));
}

static inline PyObject *slice_of_bytearray(const char *from, Py_ssize_t size) {
    return PyByteArray_FromStringAndSize(from, slice_length(from, size));
}

#define PyBytes_FromStringAndSize slice_of_bytes
#define PyByteArray_FromStringAndSize slice_of_bytearray

#endif
