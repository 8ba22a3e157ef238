package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"time"
)

const (
	// pipelineSets is small enough for the replies to fit into the socket buffers while the client still writes.
	pipelineSets = 1000
	// quietWindow is the least time for which one rate is measured.
	quietWindow = 250 * time.Millisecond
)

// setProtocol encodes a pipeline of sets.
type setProtocol struct {
	name   string
	set    func(dst, key, value []byte, quiet bool) []byte
	noop   []byte
	stored func(*bufio.Reader) error // consumes the reply to a set
	ended  func(*bufio.Reader) error // consumes the reply to noop
}

// Opcodes of the binary protocol.
const (
	opSet      = 0x01
	opNoop     = 0x0a
	opSetQuiet = 0x11
)

var setProtocols = []setProtocol{
	{"text", textSet("set %s 0 0 %d", " noreply"), []byte("mn\r\n"), expectLine("STORED"), expectLine("MN")},
	{"meta", textSet("ms %s %d", " q"), []byte("mn\r\n"), expectLine("HD"), expectLine("MN")},
	{"binary", binarySet, binaryRequest(nil, opNoop, nil, nil, nil), expectBinary(opSet), expectBinary(opNoop)},
}

func textSet(format, quietFlag string) func(dst, key, value []byte, quiet bool) []byte {
	return func(dst, key, value []byte, quiet bool) []byte {
		dst = fmt.Appendf(dst, format, key, len(value))
		if quiet {
			dst = append(dst, quietFlag...)
		}
		return fmt.Appendf(dst, "\r\n%s\r\n", value)
	}
}

func expectLine(want string) func(*bufio.Reader) error {
	return func(in *bufio.Reader) error {
		line, err := in.ReadSlice('\n')
		if err == nil && string(bytes.TrimSpace(line)) != want {
			err = fmt.Errorf("got %q, want %s", line, want)
		}
		return err
	}
}

func binarySet(dst, key, value []byte, quiet bool) []byte {
	opcode := byte(opSet)
	if quiet {
		opcode = opSetQuiet
	}
	return binaryRequest(dst, opcode, make([]byte, 8), key, value)
}

func binaryRequest(dst []byte, opcode byte, extras, key, value []byte) []byte {
	header := [24]byte{0: 0x80, 1: opcode, 4: byte(len(extras))}
	binary.BigEndian.PutUint16(header[2:], uint16(len(key)))
	binary.BigEndian.PutUint32(header[8:], uint32(len(extras)+len(key)+len(value)))
	return append(append(append(append(dst, header[:]...), extras...), key...), value...)
}

func expectBinary(opcode byte) func(*bufio.Reader) error {
	return func(in *bufio.Reader) error {
		header, err := in.Peek(24)
		if err != nil {
			return err
		}
		if status := binary.BigEndian.Uint16(header[6:]); header[0] != 0x81 || header[1] != opcode || status != 0 {
			return fmt.Errorf("got the header %x, want success of opcode %#x", header, opcode)
		}
		_, err = in.Discard(len(header) + int(binary.BigEndian.Uint32(header[8:])))
		return err
	}
}

// quietCell holds the medians of one protocol's rates, in sets per second, and of their ratio within a round.
type quietCell struct {
	system, protocol      string
	delay                 time.Duration
	quiet, replied, ratio float64
}

// String is the cell's progress line.
func (c quietCell) String() string {
	return fmt.Sprintf("%-20s %-8s %-7s  %.0f quiet sets/s, %.0f with replies, ratio %.2f",
		c.system, networkName(c.delay), c.protocol, c.quiet, c.replied, c.ratio)
}

// measureQuiet compares quiet sets with sets that get a reply.
func measureQuiet(ctx context.Context, target string, p setProtocol, rounds, valueBytes int) (quietCell, error) {
	var quiet, replied, ratios []float64
	for round := range rounds {
		rates := map[bool]float64{}
		for _, isQuiet := range []bool{round%2 == 1, round%2 == 0} {
			value := printable(rand.New(rand.NewPCG(rand.Uint64(), 0)), valueBytes)
			rate, err := p.rate(ctx, target, value, isQuiet)
			if err == nil {
				err = verifyPipeline(ctx, target, value)
			}
			if err != nil {
				return quietCell{}, err
			}
			rates[isQuiet] = rate
		}
		quiet, replied = append(quiet, rates[true]), append(replied, rates[false])
		ratios = append(ratios, rates[true]/rates[false])
	}
	return quietCell{protocol: p.name, quiet: median(quiet), replied: median(replied), ratio: median(ratios)}, nil
}

// rate repeats a pipeline that stores value under pipelineSets keys, and returns the sets per second.
func (p setProtocol) rate(ctx context.Context, target string, value []byte, quiet bool) (rate float64, err error) {
	var pipeline []byte
	for key := range uint32(pipelineSets) {
		pipeline = p.set(pipeline, appendKey(nil, key), value, quiet)
	}
	pipeline = append(pipeline, p.noop...)
	err = converse(ctx, target, func(nc net.Conn, in *bufio.Reader) error {
		for sets, begun := pipelineSets, time.Now(); ; sets += pipelineSets {
			_, err := nc.Write(pipeline)
			for i := 0; i < pipelineSets && !quiet && err == nil; i++ {
				err = p.stored(in)
			}
			if err == nil {
				err = p.ended(in)
			}
			if took := time.Since(begun); err != nil || took >= quietWindow {
				rate = float64(sets) / took.Seconds()
				return err
			}
		}
	})
	return rate, err
}

// verifyPipeline reads the pipeline's keys back, because a server does not report a failed noreply set.
func verifyPipeline(ctx context.Context, target string, value []byte) error {
	request := []byte("get")
	for key := range uint32(pipelineSets) {
		request = appendKey(append(request, ' '), key)
	}
	return converse(ctx, target, func(nc net.Conn, in *bufio.Reader) error {
		if _, err := nc.Write(append(request, crlf...)); err != nil {
			return err
		}
		got := make([]byte, len(value)+len(crlf))
		for i := range uint32(pipelineSets) {
			key := appendKey(nil, i)
			if err := expectLine(fmt.Sprintf("VALUE %s 0 %d", key, len(value)))(in); err != nil {
				return err
			}
			if _, err := io.ReadFull(in, got); err != nil {
				return err
			}
			if !bytes.HasPrefix(got, value) {
				return fmt.Errorf("the set of %s was not applied", key)
			}
		}
		return nil
	})
}

// converse calls talk with a new connection, which it closes when ctx ends or after two minutes.
func converse(ctx context.Context, target string, talk func(net.Conn, *bufio.Reader) error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	nc, err := dialTarget(ctx, target)
	if err != nil {
		return err
	}
	defer func() { _ = nc.Close() }()
	defer context.AfterFunc(ctx, func() { _ = nc.Close() })()
	err = talk(nc, bufio.NewReaderSize(nc, 64<<10))
	return cmp.Or(ctx.Err(), err)
}
