"""Tests the storage plugin for Proxmox VE."""
