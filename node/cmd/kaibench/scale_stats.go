package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"
)

// stat returns the sum of a value of the stats command over some nodes.
func stat(ctx context.Context, targets []string, name string) (sum float64, err error) {
	for _, target := range targets {
		nc, err := dialTarget(ctx, target)
		if err != nil {
			return 0, err
		}
		n, err := readStat(nc, name)
		if err = errors.Join(err, nc.Close()); err != nil {
			return 0, fmt.Errorf("stats of %s: %w", target, err)
		}
		sum += n
	}
	return sum, nil
}

func readStat(nc net.Conn, name string) (float64, error) {
	if err := nc.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		return 0, err
	}
	if _, err := io.WriteString(nc, "stats\r\n"); err != nil {
		return 0, err
	}
	lines := bufio.NewScanner(nc)
	for lines.Scan() && strings.HasPrefix(lines.Text(), "STAT ") {
		if value, ok := strings.CutPrefix(lines.Text(), "STAT "+name+" "); ok {
			return strconv.ParseFloat(value, 64)
		}
	}
	return 0, errors.Join(fmt.Errorf("the reply lacks %s", name), lines.Err())
}
