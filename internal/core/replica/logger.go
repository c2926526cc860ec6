package replica

import "fmt"

// Logger is a raft.Logger that passes each message to the function. It discards debug messages,
// and a nil Logger discards all messages. Fatal and Panic always panic.
type Logger func(message string)

func (l Logger) Infof(format string, v ...any) {
	if l != nil {
		l(fmt.Sprintf(format, v...))
	}
}

func (l Logger) Info(v ...any)               { l.Infof("%s", fmt.Sprint(v...)) }
func (l Logger) Warning(v ...any)            { l.Info(v...) }
func (l Logger) Warningf(f string, v ...any) { l.Infof(f, v...) }
func (l Logger) Error(v ...any)              { l.Info(v...) }
func (l Logger) Errorf(f string, v ...any)   { l.Infof(f, v...) }
func (Logger) Debug(...any)                  {}
func (Logger) Debugf(string, ...any)         {}
func (Logger) Fatal(v ...any)                { panic(fmt.Sprint(v...)) }
func (Logger) Fatalf(f string, v ...any)     { panic(fmt.Sprintf(f, v...)) }
func (Logger) Panic(v ...any)                { panic(fmt.Sprint(v...)) }
func (Logger) Panicf(f string, v ...any)     { panic(fmt.Sprintf(f, v...)) }
