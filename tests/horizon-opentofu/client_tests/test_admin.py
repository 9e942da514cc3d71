"""Horizon's forms for administrators."""

from cloud import ashlar

from .browser import Refused
from .case import VOLUMES, BrowserCase, admin, horizon, member, named, volume_type
from .stack import site

TYPES = ("/admin/volume_types/", "volume_types")
QOS = ("/admin/volume_types/", "qos_specs")
GROUP_TYPES = ("/admin/group_types/", "group_types")
ALL_VOLUMES = ("/admin/volumes/", "volumes")


class Admin(BrowserCase):
    is_admin = True

    def assert_has(self, path, **wanted):
        reply = admin.get(path).json()
        found = next((value for value in reply.values() if isinstance(value, dict)), reply)
        self.assertEqual({key: found[key] for key in wanted}, wanted)

    def assert_gone(self, path):
        self.assertEqual(admin.get(path, raise_exc=False).status_code, 404)

    def test_volume_types(self):
        self.ui.do(*TYPES, "create", name="silver")
        [made] = (row["id"] for row in admin.get("/types?name=silver").json()["volume_types"])
        self.ui.do(*TYPES, "edit", made, name="gold", is_public=False)
        self.ui.do(*TYPES, "create_encryption", made, provider="luks", cipher="aes-xts-plain64", key_size=256)
        self.assert_has(f"/types/{made}/encryption", provider="luks", key_size=256, control_location="front-end")
        self.ui.do(f"/admin/volume_types/{made}/extras/", "extras", "create", key="ashlar:provision", value="lazy")
        self.assert_has(f"/types/{made}", name="gold", is_public=False, extra_specs={"ashlar:provision": "lazy"})
        self.ui.do(*TYPES, "delete", made)
        self.assert_gone(f"/types/{made}")

    def test_qos_specs(self):
        limited = volume_type("limited")
        self.ui.do(*QOS, "create", name="slow", consumer="back-end")
        [qos] = (row["id"] for row in admin.get("/qos-specs").json()["qos_specs"])
        self.ui.do(*TYPES, "associate", limited, qos_spec_choice=qos)
        self.assert_has(f"/types/{limited}", qos_specs_id=qos)
        self.ui.do(f"/admin/volume_types/qos_specs/{qos}/", "specs", "create", key="total_iops_sec", value=500)
        self.assert_has(f"/qos-specs/{qos}", consumer="back-end", specs={"total_iops_sec": "500"})
        self.ui.do(*QOS, "delete", qos)
        self.assert_gone(f"/qos-specs/{qos}")

    def test_group_types(self):
        self.ui.do(*GROUP_TYPES, "create", name="draft")
        made, key = named("group_type", "draft"), "consistent_group_snapshot_enabled"
        self.ui.do(f"/admin/group_types/{made}/specs/", "specs", "create", key=key, value="<is> True")
        self.ui.do(*GROUP_TYPES, "edit", made, name="consistent")
        self.assert_has(f"/group_types/{made}", name="consistent", group_specs={key: "<is> True"})
        self.ui.do(*GROUP_TYPES, "delete", made)
        self.assert_gone(f"/group_types/{made}")

    def test_quotas(self):
        project = member.get_project_id()
        self.ui.open("/admin/defaults/?tab=defaults__volume_quotas", "volume_quotas", "update_volume_defaults")
        self.ui.submit(snapshots=33)
        self.assert_has(f"/os-quota-sets/{project}/defaults", snapshots=33)
        self.ui.open("/identity/", "tenants", "quotas", project)
        self.ui.tab("Volume")
        self.ui.submit(gigabytes=77)
        self.assert_has(f"/os-quota-sets/{project}", gigabytes=77, snapshots=33)
        self.volume("counted")
        with self.assertRaisesRegex(Refused, "only have 76GiB"):
            horizon(False).do(*VOLUMES, "create", size=77)

    def test_manage_migrate_reset_unmanage(self):
        ashlar.command("volume", "create", "legacy", "--size=2GiB", "--pool=default")
        self.ui.do(*ALL_VOLUMES, "manage", identifier="legacy", host="ashlar@default#default", name="adopted")
        volume = self.created("volume", "adopted", size=2)
        self.ui.do(*ALL_VOLUMES, "migrate", volume, host="ashlar@second#second")
        site.wait("the migration", lambda: self.expect("volume", volume)["migration_status"] in ("success", "error"))
        self.ui.do(*ALL_VOLUMES, "update_status", volume, status="error")
        self.expect("volume", volume, "error")
        self.ui.do(*ALL_VOLUMES, "unmanage", volume)
        self.expect("volume", volume, "gone")
        self.assertEqual(ashlar.command("volume", "show", "legacy")["pool"], "second")
