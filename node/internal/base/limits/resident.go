package limits

import (
	"fmt"
	"os"
)

// Resident returns the process's resident memory without mapped files, in bytes. It returns 0 without /proc.
func Resident() int64 {
	statm, err := os.ReadFile("/proc/self/statm")
	var size, resident, shared int64
	if err == nil {
		_, err = fmt.Sscan(string(statm), &size, &resident, &shared)
	}
	if err != nil {
		return 0
	}
	return (resident - shared) * int64(os.Getpagesize())
}
