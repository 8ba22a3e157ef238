package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"kai/node/internal/test/cgroup"
	"kai/node/internal/test/wan"
)

const (
	zoneCount   = 3
	volumeBytes = 16 << 30 // of a sparse file

	healthyRoundTrip = time.Millisecond
	sickRoundTrip    = 20 * time.Millisecond
	// sickSlowdown divides the rates of a sick zone's volume.
	sickSlowdown = 8
)

// region is three zones, each with a network namespace and a throttled volume. Its namespaces have no route to
// anything but each other.
type region struct {
	dir   string
	zones []zone
	links *wan.Switch
	undo  []func() error
}

// checkRegionTools reports what this machine lacks for a region.
func checkRegionTools() error {
	if os.Geteuid() != 0 {
		return errors.New("this command needs root, to create network namespaces, loop devices and cgroups")
	}
	for _, tool := range [][2]string{{"ip", "iproute2"}, {"mkfs.xfs", "xfsprogs"}, {"mount", "mount"}} {
		if _, err := exec.LookPath(tool[0]); err != nil {
			return fmt.Errorf("%s was not found; install it (apt-get install %s)", tool[0], tool[1])
		}
	}
	return nil
}

// create builds the region with its files under parent. Close it also after an error.
func (r *region) create(parent string) (err error) {
	parent, err = filepath.Abs(parent)
	if err != nil {
		return err
	}
	r.dir, err = os.MkdirTemp(parent, "kaibench-zones-")
	if err != nil {
		return err
	}
	r.undo = append(r.undo, func() error { return os.RemoveAll(r.dir) })
	var hosts []wan.Host
	for n := range byte(zoneCount) {
		namespace, release, err := wan.NewNamespace()
		if err != nil {
			return err
		}
		r.undo = append(r.undo, release)
		host := wan.Host{Namespace: namespace, IP: netip.AddrFrom4([4]byte{10, 213, n, 1})}
		z := zone{namespace: string(namespace), ip: host.IP.String()}
		if err := r.addVolume(&z, fmt.Sprint("volume-", n)); err != nil {
			return err
		}
		hosts = append(hosts, host)
		r.zones = append(r.zones, z)
	}
	r.links, err = wan.Connect(hosts, healthyRoundTrip)
	if err != nil {
		return err
	}
	r.undo = append(r.undo, r.links.Close)
	return nil
}

// addVolume gives a zone an XFS with the rates of gp3, as the AWS module does.
func (r *region) addVolume(z *zone, name string) (err error) {
	volume := filepath.Join(r.dir, name)
	image := volume + ".image"
	if err := os.Mkdir(volume, 0o700); err != nil {
		return err
	}
	if err := runTool("mkfs.xfs", "-q", "-d", fmt.Sprint("file,size=", volumeBytes), image); err != nil {
		return err
	}
	if err := runTool("mount", "-o", "loop", image, volume); err != nil {
		return fmt.Errorf("this command needs loop devices and XFS: %w", err)
	}
	r.undo = append(r.undo, func() error { return runTool("umount", volume) }) // which also frees the loop device
	z.volume = volume
	z.throttle, err = cgroup.LimitDisk(filepath.Base(r.dir)+"-"+name, volume, cgroup.GP3(1))
	if err != nil {
		return fmt.Errorf("cannot throttle a volume: %w", err)
	}
	r.undo = append(r.undo, z.throttle.Remove)
	return nil
}

// runTool runs a command to its end. Ctrl-C does not reach it, so a mount is never left half done.
func runTool(args ...string) error {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.SysProcAttr = childAttributes()
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// close removes all that the region has created. Its systems must be closed first.
func (r *region) close() (err error) {
	for _, undo := range slices.Backward(r.undo) {
		err = errors.Join(err, undo())
	}
	return err
}

// sicken slows down the links and the volume of zone n.
func (r *region) sicken(n int) error {
	r.links.SetRoundTrip(n, sickRoundTrip)
	return r.zones[n].throttle.SetDiskRate(r.zones[n].volume, cgroup.GP3(sickSlowdown))
}

// roundTrip measures the round trip between zone n and the next one.
func (r *region) roundTrip(ctx context.Context, n int) (time.Duration, error) {
	var echo net.Listener
	err := inNamespace(r.zones[n].namespace, func() (err error) {
		echo, err = net.Listen("tcp", r.zones[n].ip+":0")
		return err
	})
	if err != nil {
		return 0, err
	}
	defer func() { _ = echo.Close() }()
	return timeEcho(ctx, echo, echo.Addr().String()+zoneMark+r.zones[(n+1)%zoneCount].namespace)
}
