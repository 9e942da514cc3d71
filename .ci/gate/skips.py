"""The skips that the full tier accepts. Any other means that a suite did not run, and fails it."""

ALLOWED = {
    ("tests", "ext4_grows_in_use: it needs CAP_SYS_RESOURCE"): "Containers withhold this capability even from root.",
    ("nvme", "does not name a checkout of blktests"): "No package has blktests, so the caller must supply it.",
    **{
        (step, "checkouts of pve-storage and pve-common"): "Debian has neither, so the caller must supply them."
        for step in ("proxmox", "proxmox-systemd")
    },
    **{
        (f"kubernetes-{part}", "ASHLAR_TEST_CSI_SIDECARS does not name a directory with them"): (
            "No package has the sidecars, so the caller must supply them. Stand-ins run instead."
        )
        for part in (1, 2, 3)
    },
    **{
        (step, text): "It has no Nova. The step `nova` attaches volumes to servers."
        for step in ("tempest", "cinder-tempest")
        for text in ("Nova is not available", "the compute service is not available", "multi-attach is not available.")
    },
    **{
        ("cinder-tempest", text): "Its Cinder runs no backup service. The step `tempest` tests Ashlar's own."
        for text in ("Cinder backup feature disabled", "Cinder backup is disabled")
    },
    **{
        (step, "Cinder consistency group feature disabled"): "Generic groups have replaced that API."
        for step in ("tempest", "cinder-tempest")
    },
    ("tempest", "Volume replication feature disabled"): "That needs two clusters, which the process tests have.",
    ("cinder-tempest", "Volume replication feature disabled"): "The driver has no replication.",
}
"""Why a skip is acceptable, by the step and by the end of the reason that the test prints."""


def unexpected(step: str, skips: list[str]) -> list[str]:
    return [skip for skip in skips if not any(step == name and skip.endswith(text) for name, text in ALLOWED)]
