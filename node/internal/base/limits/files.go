package limits

import (
	"errors"
	"log/slog"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// FileLimit returns how many descriptors the process may have open. Go has raised the soft limit to the hard one.
func FileLimit() int {
	const unlimited = 1 << 30
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return unlimited
	}
	return int(min(files.Cur, unlimited))
}

// MaxConnections caps wanted so that file descriptors remain for the store and for peers. Since the store's share grows
// with its data, GuardClients also watches the descriptors that are really free.
func MaxConnections(wanted int, log *slog.Logger) int {
	limit := FileLimit()
	allowed := max(limit/2, limit-1024)
	if wanted <= allowed {
		return wanted
	}
	log.Warn("KAI_MAX_CONNECTIONS exceeds the limit of open files; "+
		"raise the limit (ulimit -Hn, LimitNOFILE=), or lower the setting",
		"wanted", wanted, "allowed", allowed, "open_files_limit", limit)
	return allowed
}

// FileReserve says how many descriptors must be free for each user to go on. As they run out, clients are refused
// first, then peers and operators, and the store waits last.
type FileReserve struct{ Clients, Peers, Store int }

// ReserveOf returns the reserves under a limit of open files.
func ReserveOf(limit int) FileReserve {
	store := min(max(limit/16, 3), 128)
	return FileReserve{Clients: 4 * store, Peers: 2 * store, Store: store}
}

// FreeFiles counts the descriptors below limit that are not in use, up to enough. It needs none itself. The kernel
// hands out the lowest number, so the search starts at the top and is short unless they are nearly gone.
func FreeFiles(limit, enough int) (free int) {
	var batch [256]unix.PollFd
	for next := limit; next > 0 && free < enough; {
		fds := batch[:min(len(batch), next)]
		for i := range fds {
			next--
			fds[i] = unix.PollFd{Fd: int32(next)}
		}
		_, err := unix.Poll(fds, 0)
		for errors.Is(err, unix.EINTR) {
			_, err = unix.Poll(fds, 0)
		}
		if err != nil {
			return enough // what cannot be counted must not stop the node
		}
		for _, fd := range fds {
			if fd.Revents&unix.POLLNVAL != 0 {
				free++
			}
		}
	}
	return min(free, enough)
}

// OpenFiles returns the number of descriptors in use, or 0 if that is unknown.
func OpenFiles() int {
	const dir = "/proc/self/fd"
	if info, err := os.Stat(dir); err == nil && info.Size() > 0 { // Linux 6.2 and later
		return int(info.Size())
	}
	f, err := os.Open("/dev/fd")
	if OutOfFiles(err) {
		return FileLimit()
	} else if err != nil {
		return 0
	}
	defer f.Close()
	names, _ := f.Readdirnames(0)
	return max(len(names)-1, 0)
}

// OutOfFiles reports whether err says that the process or the system has no descriptor left. Badger passes some errors
// on as text only.
func OutOfFiles(err error) bool {
	return err != nil && strings.Contains(err.Error(), syscall.EMFILE.Error()) // ENFILE's text begins with it
}
