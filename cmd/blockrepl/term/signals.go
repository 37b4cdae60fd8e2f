package term

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

// Interruptible gives a context that ends at SIGINT or SIGTERM. A second signal
// ends the process, as if nobody listened.
func Interruptible(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(parent, os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}
