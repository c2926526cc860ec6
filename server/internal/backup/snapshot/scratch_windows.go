package snapshot

import "os"

func removeAtExit(string) (cancel func()) { return func() {} }

// isOwn returns true, because each user of Windows has a separate temporary directory.
func isOwn(os.FileInfo) bool { return true }
