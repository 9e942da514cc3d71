"""Programs with openstacksdk."""

import unittest

import openstack

from clients import SDK, attached, other_project, read, write

STORAGE = SDK.block_storage


def ready(thing, status='available'):
    # The SDK believes what it was told last, perhaps before something had begun.
    return STORAGE.wait_for_status(thing.fetch(STORAGE), status=status, interval=0.05, wait=60)


def gone(*things):
    for thing in things:
        STORAGE.wait_for_delete(thing, interval=0.05, wait=60)


def make(**attributes):
    return ready(STORAGE.create_volume(**{'size': 1, **attributes}))


class OpenStackSDK(unittest.TestCase):
    def test_copies_of_a_volume_hold_what_it_held(self):
        origin = make(name='sdk-boot', metadata={'purpose': 'boot'})
        STORAGE.set_volume_bootable_status(origin, True)
        write(origin.id, 1)
        snapshot = ready(STORAGE.create_snapshot(volume_id=origin.id, name='sdk-snapshot'))
        write(origin.id, 2)
        old, new = make(snapshot_id=snapshot.id), make(source_volume_id=origin.id, size=2)
        read(old.id, 1)
        read(new.id, 2)
        self.assertTrue(STORAGE.get_volume(old).is_bootable)
        STORAGE.revert_volume_to_snapshot(origin, snapshot)
        ready(origin)
        read(origin.id, 1)
        STORAGE.delete_snapshot(snapshot)
        gone(snapshot)
        for volume in origin, old, new:
            STORAGE.delete_volume(volume)
        gone(origin, old, new)

    def test_a_volume_grows_and_changes_its_type_and_pool(self):
        volume_type = STORAGE.create_type(name='sdk-type')
        STORAGE.update_type_extra_specs(volume_type, **{'ashlar:provision': 'lazy'})
        volume = make(name='sdk-small')
        write(volume.id, 3)
        STORAGE.extend_volume(volume, 2)
        ready(volume)
        STORAGE.retype_volume(volume, volume_type.name)
        ready(volume)
        [other] = {'ashlar@default#default', 'ashlar@second#second'} - {STORAGE.get_volume(volume).host}
        STORAGE.migrate_volume(volume, host=other)
        STORAGE.wait_for_status(volume, status='success', attribute='migration_status', interval=0.05, wait=60)
        volume = STORAGE.get_volume(volume)
        self.assertEqual((volume.size, volume.volume_type, volume.host), (2, 'sdk-type', other))
        read(volume.id, 3)
        STORAGE.delete_volume(volume)
        gone(volume)
        STORAGE.delete_type(volume_type)

    def test_backups_are_restored(self):
        volume = make(name='sdk-saved')
        write(volume.id, 4)
        full = ready(STORAGE.create_backup(volume_id=volume.id, name='sdk-full'))
        write(volume.id, 5)
        more = ready(STORAGE.create_backup(volume_id=volume.id, name='sdk-more', is_incremental=True))
        self.assertTrue(STORAGE.get_backup(full).has_dependent_backups)
        for backup, value in (full, 4), (more, 5):
            STORAGE.restore_backup(backup, volume=volume)
            ready(backup)
            ready(volume)
            read(volume.id, value)
        for backup in more, full:
            STORAGE.delete_backup(backup)
            gone(backup)
        STORAGE.delete_volume(volume)

    def test_a_volume_goes_to_another_project(self):
        somebody = openstack.connect(**other_project()).block_storage
        volume = make(name='sdk-given')
        transfer = STORAGE.create_transfer(volume_id=volume.id, name='sdk-gift')
        somebody.accept_transfer(transfer.id, transfer.auth_key)
        self.assertEqual(somebody.get_volume(volume.id).name, 'sdk-given')
        self.assertIsNone(STORAGE.find_volume('sdk-given'))
        somebody.delete_volume(volume.id)

    def test_a_group_is_copied_as_it_was_at_one_moment(self):
        volume_type = STORAGE.create_type(name='sdk-in-group')
        group_type = STORAGE.create_group_type(name='sdk-group-type')
        STORAGE.create_group_type_group_specs(group_type, {'consistent_group_snapshot_enabled': '<is> True'})
        group = ready(STORAGE.create_group(name='sdk-group', group_type=group_type.id, volume_types=[volume_type.id]))
        member = make(name='sdk-member', volume_type=volume_type.name, group_id=group.id)
        write(member.id, 6)
        moment = ready(STORAGE.create_group_snapshot(name='sdk-moment', group_id=group.id))
        copy = ready(STORAGE.create_group_from_source(name='sdk-copy', group_snapshot_id=moment.id, source_group_id=None))
        [copied] = STORAGE.volumes(group_id=copy.id)
        read(copied.id, 6)
        STORAGE.delete_group_snapshot(moment)
        gone(moment)
        for one in group, copy:
            STORAGE.delete_group(one, delete_volumes=True)
            gone(one)
        STORAGE.delete_group_type(group_type)
        STORAGE.delete_type(volume_type)

    def test_a_volume_is_in_use_while_a_host_has_it(self):
        volume = make(name='sdk-used')
        with attached(volume.id):
            used = ready(volume, 'in-use')
            self.assertEqual([attachment['host_name'] for attachment in used.attachments], ['host1'])
            with self.assertRaises(openstack.exceptions.BadRequestException):
                STORAGE.delete_volume(volume)
        ready(volume)
        STORAGE.delete_volume(volume)

    def test_lists_and_limits_are_shown(self):
        project = SDK.current_project_id
        quota = STORAGE.update_quota_set(project, snapshots=78)
        self.assertEqual((quota.snapshots, STORAGE.get_quota_set(project, usage=True).snapshots), (78, 78))
        self.assertEqual(STORAGE.get_limits().absolute.max_total_snapshots, 78)
        STORAGE.revert_quota_set(project)
        for things in STORAGE.services(), STORAGE.backend_pools(), STORAGE.availability_zones(), STORAGE.types(), STORAGE.extensions(), STORAGE.resource_filters():
            self.assertTrue(list(things))
        for things in STORAGE.messages(), STORAGE.qos_specs(), STORAGE.attachments(), STORAGE.transfers(), STORAGE.clusters():
            list(things)


if __name__ == '__main__':
    unittest.main()
