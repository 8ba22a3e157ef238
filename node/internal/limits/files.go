package limits

import (
	"log/slog"
	"syscall"
)

// MaxConnections caps wanted so that file descriptors remain for the store and for peers. Otherwise idle clients could
// prevent the creation of a log segment, and writes would fail.
func MaxConnections(wanted int, log *slog.Logger) int {
	var files syscall.Rlimit // Go has raised the soft limit to the hard one
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return wanted
	}
	limit := int(min(files.Cur, 1<<30))
	allowed := max(limit/2, limit-1024)
	if wanted <= allowed {
		return wanted
	}
	log.Warn("KAI_MAX_CONNECTIONS exceeds the limit of open files; "+
		"raise the limit (ulimit -Hn, LimitNOFILE=), or lower the setting",
		"wanted", wanted, "allowed", allowed, "open_files_limit", limit)
	return allowed
}
