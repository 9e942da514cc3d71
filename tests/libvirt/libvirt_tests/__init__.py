"""Tests the XML of `ashlar volume attach --libvirt` with a real libvirtd."""
