// Not a library: the Go SDK is the module in sdk/go. This file keeps our test programs and examples out of a
// user's module that contains this repository, for example as a Git submodule. Without it, their `go mod tidy`
// would add the dependencies of those programs, and their `go vet ./...` would fail.
module resplock-repository

go 1.27
