//go:build !linux

package memcache

import "net"

type listenQueue struct{}

func newListenQueue(net.Listener) listenQueue { return listenQueue{} }
func (*listenQueue) open()                    {}
func (*listenQueue) admit(float64) error      { return nil }
func (*listenQueue) length() int              { return 0 }
func (*socket) removeFilter()                 {}
