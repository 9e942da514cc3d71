"""Tests of the Prometheus and Grafana files in integrations/."""
