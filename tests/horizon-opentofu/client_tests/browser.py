"""Operates Horizon's tables and forms in headless Chromium. Any unexpected error message fails the test."""

import functools
import shutil
from collections.abc import Mapping

from cloud.processes import HOST
from playwright.sync_api import Browser, Locator, sync_playwright

from .stack import HORIZON

TIMEOUT_MS = 180_000
ERRORS = ".alert-danger:visible, .messages .alert-warning, .has-error:visible"


class Refused(AssertionError):
    """Horizon shows an error message."""


@functools.cache
def chromium() -> Browser:
    options = ["--disable-gpu", "--no-proxy-server", f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {HOST}"]
    return sync_playwright().start().chromium.launch(executable_path=shutil.which("chromium"), args=options)


class Horizon:
    def __init__(self, account: Mapping[str, str]) -> None:
        self.page = chromium().new_page(base_url=HORIZON, viewport={"width": 1400, "height": 1000})
        self.page.set_default_timeout(TIMEOUT_MS)
        self.page.goto("/auth/login/?next=/project/volumes/")
        self.page.fill("#id_username", account["username"])
        self.page.fill("#id_password", account["password"])
        self._click_and_load(self.page.locator("#loginBtn"))

    @property
    def dialog(self) -> Locator:
        return self.page.locator("#modal_wrapper > .modal:visible", has=self.page.locator(".modal-footer")).last

    def visit(self, path: str) -> str:
        """Returns the page's text."""
        reply = self.page.goto(path)
        assert reply and reply.ok, f"cannot load {path}"
        self._check()
        return str(self.page.inner_text("#content_body"))

    def open(self, path: str, table: str, action: str, row: str | None = None) -> None:
        """Opens the dialog of a table's or a row's action."""
        # Horizon keeps replacing a row whose status is not final, which would close the row's menu.
        if self.page.url != HORIZON + path or self.page.locator("tr.ajax-update.warning, .alert-danger").count():
            self.visit(path)
        button = self.page.locator(f"#{table}__row_{row}__action_{action}" if row else f"#{table}__action_{action}")
        assert button.count(), f"{path} does not offer {action}"
        if not button.is_visible():
            self.page.click(f"#{table}__row__{row} .actions_column .dropdown-toggle")
        button.click()
        self.dialog.or_(self.page.locator(ERRORS)).first.wait_for()
        self._check()

    def fill(self, **fields: str | int) -> None:
        for name, value in fields.items():
            field = self.dialog.locator(f"[name={name}]")
            if isinstance(value, bool):
                # The theme hides checkboxes and selects behind its own widgets.
                if field.is_checked() != value:
                    field.locator("..").locator("label").first.click()
            elif field.evaluate("field => field.tagName") == "SELECT":
                field.locator("..").locator("button").click()
                field.locator("..").locator(f"[data-select-value='{value}']").click()
            else:
                field.fill(str(value))

    def tab(self, title: str) -> None:
        self.dialog.locator("[data-toggle=tab]", has_text=title).click()

    def add_member(self, resource: str) -> None:
        self.dialog.locator(f"xpath=.//li[@*[contains(., '{resource}')]]/..//a[@href='#add_remove']").click()

    @property
    def submit_button(self) -> Locator:
        return self.dialog.locator(".modal-footer").locator(".btn-primary, .btn-danger")

    def submit(self, **fields: str | int) -> None:
        self.fill(**fields)
        self._click_and_load(self.submit_button)

    def do(self, path: str, table: str, action: str, row: str | None = None, /, **fields: str | int) -> None:
        self.open(path, table, action, row)
        self.submit(**fields)

    def search(self, field: str, value: str) -> list[str]:
        """Filters the page's table for the rest of the session, and returns the ids of its rows."""
        self.page.click(".table_search .dropdown-toggle")
        self.page.click(f".table_search [data-select-value={field}]")
        self.page.fill(".table_search input", value)
        self._click_and_load(self.page.locator(".table_search [type=submit]"))
        return [row.get_attribute("data-object-id") for row in self.page.locator("tr[data-object-id]").all()]

    def _click_and_load(self, button: Locator) -> None:
        # A form that Horizon rejects is shown again on the same page.
        self.page.evaluate("document.body.classList.add('submitted')")
        button.click()
        self.page.locator(f"body:not(.submitted), {ERRORS}").first.wait_for(state="attached")
        self._check()

    def _check(self) -> None:
        self.page.wait_for_load_state()
        # Horizon binds its handlers in an earlier callback of this queue.
        self.page.evaluate("new Promise(resolve => $(() => resolve()))")
        if errors := self.page.locator(ERRORS).all_text_contents():
            raise Refused(" ".join(" ".join(errors).split()))
