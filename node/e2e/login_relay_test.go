//go:build linux

package e2e

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"

	"kai/node/internal/test/rig"
)

const relayPassword = "J0cZq1xk4mVtb7Wn2eLs9aQd"

// loginRelay forwards connections to a node, and logs each in first. It lets libraries that cannot send a password
// meet a user's limits.
type loginRelay struct {
	listener net.Listener
	user     string
}

func startLoginRelay(n *rig.Node, user string) (*loginRelay, error) {
	listener, err := net.Listen("tcp", n.IP+":0")
	if err != nil {
		return nil, err
	}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go relayAs(user, conn.(*net.TCPConn), n.Client())
		}
	}()
	return &loginRelay{listener, user}, nil
}

func (r *loginRelay) addr() string { return r.listener.Addr().String() }
func (r *loginRelay) close()       { _ = r.listener.Close() }

// relayAs ends when the node closes or resets the connection, and does the same to the client.
func relayAs(user string, client *net.TCPConn, addr string) {
	defer func() { _ = client.Close() }()
	requests := bufio.NewReader(client)
	first, err := requests.Peek(1)
	if err != nil {
		return
	}
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer func() { _ = server.Close() }()
	replies := bufio.NewReader(server)
	if sendLogin(server, replies, user, first[0] == 0x80) != nil {
		return // the test fails, because the user never reaches its limit
	}
	go func() {
		_, _ = io.Copy(server, requests)
		_ = server.(*net.TCPConn).CloseWrite()
	}()
	if _, err := io.Copy(client, replies); errors.Is(err, syscall.ECONNRESET) {
		_ = client.SetLinger(0)
	}
}

// sendLogin sends the text login or SASL PLAIN, and discards the reply.
func sendLogin(server io.Writer, replies *bufio.Reader, user string, sasl bool) error {
	if !sasl {
		login := user + " " + relayPassword
		if _, err := fmt.Fprintf(server, "set auth x 0 %d\r\n%s\r\n", len(login), login); err != nil {
			return err
		}
		_, err := replies.ReadString('\n')
		return err
	}
	body := "PLAIN\x00" + user + "\x00" + relayPassword
	header := [24]byte{0: 0x80, 1: 0x21, 3: byte(len("PLAIN")), 11: byte(len(body))}
	if _, err := server.Write(append(header[:], body...)); err != nil {
		return err
	}
	if _, err := io.ReadFull(replies, header[:]); err != nil {
		return err
	}
	_, err := replies.Discard(int(binary.BigEndian.Uint32(header[8:])))
	return err
}
