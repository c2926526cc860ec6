package snapshot

func removeAtExit(string) (cancel func()) { return func() {} }
