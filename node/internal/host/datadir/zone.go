package datadir

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"kai/discovery"
	"kai/node/internal/base/ring"
)

const zoneTimeout = 15 * time.Second

// ResolveZone returns the configured zone or, without one, asks the cloud that the discovery sources name. The place
// is zero unless the cloud answered.
//
// A node without its zone would silently misplace replicas, so the first lookup must succeed. Later starts fall back
// on the stored zone, because a disk does not change zones.
func (id *Identity) ResolveZone(
	ctx context.Context, configured, sources string, log *slog.Logger,
) (string, discovery.Place, error) {
	var none discovery.Place
	if configured != "" {
		return configured, none, nil
	}
	ctx, cancel := context.WithTimeout(ctx, zoneTimeout)
	defer cancel()
	place, err := discovery.Here(ctx, sources)
	if err == nil && !ring.ValidName(place.Zone) {
		err = fmt.Errorf("the cloud reports the invalid zone name %q", place.Zone)
	}
	switch {
	case err != nil && id.Zone == "":
		return "", none, fmt.Errorf("KAI_ZONE: %w; set KAI_ZONE to the failure domain of this machine", err)
	case err != nil:
		log.Warn("zone lookup failed; using the zone from the last start", "zone", id.Zone, "error", err)
		return id.Zone, none, nil
	case place == none:
		return "", none, nil
	}
	log.Info("cloud instance identified", "instance", place.Instance, "zone", place.Zone)
	if id.Zone != place.Zone {
		id.Zone = place.Zone
		err = writeJSON(id.path, id)
	}
	return place.Zone, place, err
}
