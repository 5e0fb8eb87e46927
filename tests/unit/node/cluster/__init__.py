"""Membership, leader placement, readiness and feature levels."""
