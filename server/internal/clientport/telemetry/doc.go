// Package telemetry has the server's metrics and traces.
package telemetry
