// Package monitoring checks the alert rules and the dashboard of telemetry/deploy against what
// OpenTelemetry's Prometheus exporter really exports while locks are used.
package monitoring
