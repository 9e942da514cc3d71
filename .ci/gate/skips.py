"""The skips that the full tier accepts. Any other means that a suite did not run, and fails it."""

ALLOWED = {
    ("release-0.1.0", "the release has no mirrors"): "Mirrors came with 0.2.0, whose step tests them.",
    ("tests", "ext4_grows_in_use: it needs CAP_SYS_RESOURCE"): "Containers withhold this capability even from root.",
}
"""Why a skip is acceptable, by the step and by the end of the reason that the test prints."""


def unexpected(step: str, skips: list[str]) -> list[str]:
    return [skip for skip in skips if not any(step == name and skip.endswith(text) for name, text in ALLOWED)]
