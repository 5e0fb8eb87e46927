// Runs its arguments as a child process, and waits for it.
package main

import (
	"os"
	"os/exec"
)

func main() {
	child := exec.Command(os.Args[1], os.Args[2:]...)
	child.Stdout = os.Stdout
	if child.Run() != nil {
		os.Exit(1)
	}
}
