//go:build linux && (amd64 || arm64)

package rig

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The interceptor uses seccomp's user notifications (seccomp_unotify(2)). The test binary starts a copy of itself,
// which installs a filter, passes the filter's listener back, and executes the node's unchanged binary. From then on
// the kernel holds each of the node's system calls until the test has let it continue or has given it an error.

// interceptArg makes the test binary that wrapper. The calls to hold and the node's command follow.
const interceptArg = "-intercept-system-calls"

// interceptSocket is the wrapper's descriptor for passing the listener. A supervisor's socket may precede it.
const interceptSocket = 4

func init() {
	if len(os.Args) > 3 && os.Args[1] == interceptArg {
		fmt.Fprintln(os.Stderr, "e2e: cannot intercept system calls:", execIntercepted(os.Args[2], os.Args[3:]))
		os.Exit(1)
	}
}

// execIntercepted returns only if it fails.
func execIntercepted(only string, command []string) error {
	runtime.LockOSThread() // the filter belongs to this thread
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	filter := interceptFilter(strings.Fields(only))
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	// Without the second flag, one of Go's preemption signals could restart a call that the test has just failed.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags,
		uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	if err := unix.Sendmsg(interceptSocket, []byte{0}, unix.UnixRights(int(listener)), nil, 0); err != nil {
		return err
	}
	unix.CloseOnExec(interceptSocket)
	return syscall.Exec(command[0], command, os.Environ())
}

// interceptFilter holds the named calls, or all of fileCallKinds if none is named. It also holds any unknown call.
func interceptFilter(only []string) (filter []unix.SockFilter) {
	load := func(offset uint32) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: offset}
	}
	skipUnless := func(value uint32, instructions uint8) unix.SockFilter {
		return unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: value, Jf: instructions}
	}
	allow := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW}
	hold := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF}
	allowIf := func(call, argument, value uint32) []unix.SockFilter {
		return []unix.SockFilter{skipUnless(call, 4), load(16 + 8*argument), skipUnless(value, 1), allow, hold}
	}
	filter = append(filter, load(0))
	for _, call := range callsWithoutFiles {
		filter = append(filter, skipUnless(call, 1), allow)
	}
	for call, kind := range fileCallKinds {
		named := slices.Contains(only, kind.name) || call == unix.SYS_OPENAT && slices.Contains(only, "create")
		if len(only) > 0 && !named {
			filter = append(filter, skipUnless(call, 1), allow)
		}
	}
	// These two are how Go manages its heap.
	filter = append(filter, allowIf(unix.SYS_MMAP, 4, 1<<32-1)...)
	filter = append(filter, allowIf(unix.SYS_MADVISE, 2, unix.MADV_DONTNEED)...)
	return append(filter, hold)
}

// heldCall is struct seccomp_notif.
type heldCall struct {
	id     uint64
	thread uint32
	_      uint32
	number uint32
	_      uint32
	_      uint64
	args   [6]uint64
}

// heldCallReply is struct seccomp_notif_resp.
type heldCallReply struct {
	id    uint64
	_     int64
	errno int32
	flags uint32
}

// StartIntercepted starts a node, and asks decide about each of its system calls on the data directory. An error other
// than 0 is returned to the node in place of the call. decide runs on one goroutine, until the process has ended.
// If only names some calls, the other known ones are left alone, which is much faster.
func (n *Node) StartIntercepted(t *testing.T, decide func(DiskCall) syscall.Errno, only ...string) {
	t.Helper()
	supervise, err := n.Intercept(decide, only)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := supervise(); err != nil {
			t.Errorf("the interceptor has failed: %v", err)
		}
	}()
	t.Cleanup(func() {
		n.Kill()
		<-done
	})
}

// Intercept starts the node, whose calls are held until the caller runs supervise. That returns after the node's exit.
func (n *Node) Intercept(decide func(DiskCall) syscall.Errno, only []string) (supervise func() error, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Close(pair[0]) }()
	theirs, wrap, files := os.NewFile(uintptr(pair[1]), "socket"), n.Wrap, n.Files
	n.Wrap = append(slices.Clone(wrap), self, interceptArg, strings.Join(only, " "))
	n.Files = []*os.File{nil, theirs}
	copy(n.Files[:1], files)
	err = errors.Join(n.Start(), theirs.Close())
	n.Wrap, n.Files = wrap, files
	if err != nil {
		return nil, err
	}
	listener, err := receiveDescriptor(pair[0])
	if err != nil {
		return nil, fmt.Errorf("the interceptor needs seccomp of Linux 5.19 or later: %w\n%s", err, n.Tail(1))
	}
	return func() error { return errors.Join(superviseCalls(listener, n.Data, decide), unix.Close(listener)) }, nil
}

func receiveDescriptor(socket int) (int, error) {
	control := make([]byte, unix.CmsgSpace(4))
	_, size, _, _, err := unix.Recvmsg(socket, make([]byte, 1), control, unix.MSG_CMSG_CLOEXEC)
	if err != nil {
		return 0, err
	}
	messages, err := unix.ParseSocketControlMessage(control[:size])
	if err != nil || len(messages) == 0 {
		return 0, errors.Join(errors.New("no descriptor was passed"), err)
	}
	descriptors, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return 0, err
	}
	return descriptors[0], nil
}

// superviseCalls answers held calls until the process has ended.
func superviseCalls(listener int, dir string, decide func(DiskCall) syscall.Errno) error {
	// This only makes the handover faster, from Linux 6.6 on.
	_ = unix.IoctlSetInt(listener, unix.SECCOMP_IOCTL_NOTIF_SET_FLAGS, unix.SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)
	ioctl := func(request uintptr, argument unsafe.Pointer) syscall.Errno {
		for {
			_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(listener), request, uintptr(argument))
			if errno != unix.EINTR {
				return errno
			}
		}
	}
	for {
		waiting := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(waiting, -1); errors.Is(err, unix.EINTR) {
			continue
		} else if err != nil || waiting[0].Revents&unix.POLLHUP != 0 {
			return err
		}
		if waiting[0].Revents&unix.POLLIN == 0 {
			continue
		}
		// ENOENT means that a signal has withdrawn the call, or that the process was killed.
		var held heldCall
		if errno := ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&held)); errno == unix.ENOENT {
			continue
		} else if errno != 0 {
			return errno
		}
		reply := heldCallReply{id: held.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		if call, ok := held.within(dir); ok {
			if errno := decide(call); errno != 0 {
				reply.errno, reply.flags = -int32(errno), 0
			}
		}
		if errno := ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&reply)); errno != 0 && errno != unix.ENOENT {
			return errno
		}
	}
}
