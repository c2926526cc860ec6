package backups

import "context"

// Set replaces the backup settings. It is like [Client.Change] with a nil Change.Only.
func (c Client) Set(ctx context.Context, s Settings) (Changed, error) {
	return c.Change(ctx, Change{Settings: s})
}
