"""Calls the driver directly, with configurations and requests that a working Cinder would not pass on."""

from ashlar_cinder import manage, settings, volumes
from ashlar_cinder.api import AshlarError, Conflict
from ashlar_cinder.profiles import Profile
from cinder import exception

from . import stack
from .case import Case
from .direct import start_driver

THIN, THICK = Profile("default", "thin", {}), Profile("default", "lazy", {})


class Settings(Case):
    def test_mistakes_stop_the_driver_with_a_reason(self):
        for changes, why in (
            ({"ashlar_api_url": None}, "ashlar_api_url is missing"),
            ({"auth_type": None}, "auth_type is missing"),
            ({"password": "wrong"}, "401"),
            ({"ashlar_pools": "default, flash"}, "unknown pools: flash"),
            ({"backup_use_temp_snapshot": "true"}, "cannot attach snapshots"),
            ({**stack.services.ADMIN, "ashlar_api_url": stack.CINDER}, "is not Ashlar's volume API"),
        ):
            with self.subTest(why), self.assertRaisesRegex(exception.CinderException, why):
                start_driver(**changes)

    def test_all_pools_are_offered_by_default(self):
        pools = start_driver(reserved_percentage="5").get_volume_stats(True)["pools"]
        reserves = {pool["pool_name"]: pool["reserved_percentage"] for pool in pools}
        self.assertEqual(reserves, {"default": 5, "second": 5, "third": 5})

    def test_a_less_safe_pool_is_offered_only_if_it_is_named(self):
        def offered(**changes):
            return {pool["pool_name"] for pool in start_driver(**changes).get_volume_stats(True)["pools"]}

        stack.ashlar("pool", "create", "scratch", "--replicas=1")
        self.addCleanup(stack.ashlar, "pool", "delete", "scratch")
        self.assertNotIn("scratch", offered())
        self.assertEqual(offered(ashlar_pools="scratch"), {"scratch"})

    def test_wrong_extra_specs(self):
        for specs in (
            {"ashlar:provision": "fat"},
            {"provisioning:type": "fat"},
            {"provisioning:type": "thin", "ashlar:provision": "eager"},
        ):
            with self.subTest(specs), self.assertRaises(exception.InvalidVolumeType):
                Profile.parse("default", specs, None)


class Requests(Case):
    def setUp(self):
        super().setUp()
        self.api = settings.connect(start_driver().configuration)

    def existing(self, size, profile):
        volumes.create(self.api, "existing", size, profile)
        self.addCleanup(volumes.delete, self.api, "existing")
        return self.api.volumes.get("existing")

    def test_a_name_that_exists_with_other_properties(self):
        before = self.existing(1, THIN)
        volumes.create(self.api, "existing", 1, THIN)
        with self.assertRaisesRegex(Conflict, "another size and volume_type"):
            volumes.create(self.api, "existing", 2, THICK)
        self.assertEqual(self.api.volumes.get("existing"), before)

    def test_a_volume_cannot_be_managed_twice(self):
        before = self.existing(1, THIN)
        with self.assertRaisesRegex(exception.ManageExistingInvalidReference, "already managed"):
            manage.adopt_volume(self.api, "new", THIN, {"source-name": "existing"})
        self.assertEqual(self.api.volumes.get("existing"), before)

    def test_too_small_a_size(self):
        with self.assertRaisesRegex(AshlarError, "size"):
            volumes.create(self.api, "new", 0, THIN)
        with self.assertRaisesRegex(AshlarError, "cannot be smaller"):
            volumes.create(self.api, "new", 1, THIN, source_volid=self.existing(2, THIN)["id"])

    def test_an_invalid_limit(self):
        with self.assertRaisesRegex(AshlarError, "total_iops_sec"):
            volumes.create(self.api, "new", 1, Profile("default", "thin", {"total_iops_sec": "many"}))

    def test_a_thick_volume_cannot_exceed_the_pool(self):
        with self.assertRaisesRegex(AshlarError, "cannot create volume new"):
            volumes.create(self.api, "new", 50, THICK)
        self.existing(1, THICK)
        with self.assertRaises(AshlarError):
            volumes.extend(self.api, "existing", 50)
        volume = self.api.volumes.get("existing")
        self.assertEqual((volume["status"], volume["size"]), ("available", 1))

    def test_an_extension_that_failed_unnoticed_can_be_repeated(self):
        self.api.volumes.act(self.existing(1, THIN), "os-reset_status", status="error_extending")
        volumes.extend(self.api, "existing", 2)
        self.assertEqual(self.api.volumes.get("existing")["size"], 2)

    def test_a_failed_retype_changes_nothing(self):
        before = self.existing(50, THIN)
        with self.assertRaises(AshlarError):
            volumes.retype(self.api, before, THICK)
        self.assertEqual(self.api.volumes.get("existing")["volume_type"], before["volume_type"])
