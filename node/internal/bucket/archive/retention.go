package archive

import "time"

// RestoreWindow returns backup.PruneOptions.Window for KAI_BACKUP_KEEP and KAI_BACKUP_INTERVAL. If that many scheduled
// snapshots span a day, as the defaults do, those of wakes and commands must not shorten it. An operator who has asked
// for less than a day gets the plain count.
func RestoreWindow(keep int, interval time.Duration) time.Duration {
	const day = 24 * time.Hour
	if time.Duration(keep)*min(interval, day) < day {
		return 0
	}
	return day
}
