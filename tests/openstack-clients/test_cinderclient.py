"""`cinder ...` as people use it."""

import unittest

from clients import cinder, other_project, read, until, write


def status(kind, name, who=None):
    return lambda: cinder(f'{kind}show {name}', who)['status']


def make(words, name):
    """The id of a volume that is `available`."""
    made = cinder(f'create {words} --name {name}')
    until(status('', name), 'available')
    return made['id']


class CinderClient(unittest.TestCase):
    def test_copies_of_a_volume_hold_what_it_held(self):
        origin = make('1 --metadata purpose=boot', 'cc-boot')
        cinder('set-bootable cc-boot true')
        write(origin, 1)
        snapshot = cinder('snapshot-create cc-boot --name cc-snapshot')['id']
        until(status('snapshot-', 'cc-snapshot'), 'available')
        write(origin, 2)
        read(make(f'1 --snapshot-id {snapshot}', 'cc-old'), 1)
        read(make(f'2 --source-volid {origin}', 'cc-new'), 2)
        shown = cinder('show cc-new')
        self.assertEqual((shown['size'], shown['bootable'], shown['source_volid']), ('2', 'true', origin))
        cinder('revert-to-snapshot cc-snapshot')
        until(status('', 'cc-boot'), 'available')
        read(origin, 1)
        cinder('delete cc-boot --cascade')
        cinder('delete cc-old cc-new')
        for name in 'cc-boot', 'cc-old', 'cc-new':
            until(status('', name), None)

    def test_a_volume_grows_and_moves_to_where_its_new_type_is_served(self):
        cinder('type-create cc-second')
        cinder('type-key cc-second set volume_backend_name=second')
        volume = make('1', 'cc-small')
        write(volume, 3)
        cinder('extend cc-small 2')
        until(status('', 'cc-small'), 'available')
        cinder('retype --migration-policy on-demand cc-small cc-second')
        until(lambda: cinder('show cc-small')['volume_type'], 'cc-second')
        until(status('', 'cc-small'), 'available')
        shown = cinder('show cc-small')
        self.assertEqual((shown['size'], shown['os-vol-host-attr:host']), ('2', 'ashlar@second#second'))
        read(volume, 3)
        cinder('rename cc-small cc-moved')
        cinder('delete cc-moved')
        until(status('', 'cc-moved'), None)
        cinder('type-delete cc-second')

    def test_backups_are_restored(self):
        volume = make('1', 'cc-saved')
        write(volume, 4)
        cinder('backup-create cc-saved --name cc-backup')
        until(status('backup-', 'cc-backup'), 'available')
        write(volume, 5)
        restored = cinder('backup-restore cc-backup --name cc-restored')['volume_id']
        until(status('', restored), 'available')
        read(restored, 4)
        until(status('backup-', 'cc-backup'), 'available')
        cinder(f'backup-restore cc-backup --volume {volume}')
        until(status('', volume), 'available')
        read(volume, 4)
        cinder('backup-delete cc-backup')
        until(status('backup-', 'cc-backup'), None)
        cinder(f'delete {volume} {restored}')

    def test_a_volume_goes_to_another_project(self):
        somebody = other_project()
        volume = make('1', 'cc-given')
        transfer = cinder('transfer-create cc-given')
        cinder(f"transfer-accept {transfer['id']} {transfer['auth_key']}", somebody)
        until(status('', volume, somebody), 'available')
        self.assertNotIn(volume, cinder('list'))
        cinder(f'delete {volume}', somebody)

    def test_a_group_is_copied_as_it_was_at_one_moment(self):
        cinder('type-create cc-in-group')
        cinder('group-type-create cc-group-type')
        cinder('group-type-key cc-group-type set consistent_group_snapshot_enabled="<is> True"')
        group = cinder('group-create --name cc-group cc-group-type cc-in-group')['id']
        until(status('group-', 'cc-group'), 'available')
        for number in 1, 2:
            write(make(f'1 --volume-type cc-in-group --group-id {group}', f'cc-member-{number}'), number)
        cinder('group-snapshot-create --name cc-moment cc-group')
        until(status('group-snapshot-', 'cc-moment'), 'available')
        cinder('group-create-from-src --group-snapshot cc-moment --name cc-copy')
        until(status('group-', 'cc-copy'), 'available')
        cinder('group-snapshot-delete cc-moment')
        until(status('group-snapshot-', 'cc-moment'), None)
        for name in 'cc-group', 'cc-copy':
            cinder(f'group-delete --delete-volumes {name}')
            until(status('group-', name), None)
        cinder('group-type-delete cc-group-type')
        cinder('type-delete cc-in-group')

    def test_a_volume_leaves_the_api_and_comes_back(self):
        volume = make('1', 'cc-managed')
        write(volume, 6)
        host = cinder('show cc-managed')['os-vol-host-attr:host']
        cinder('unmanage cc-managed')
        until(status('', 'cc-managed'), None)
        back = cinder(f'manage --id-type source-name --name cc-back {host} volume-{volume}')['id']
        until(status('', 'cc-back'), 'available')
        read(back, 6)
        cinder('delete cc-back')

    def test_lists_are_shown(self):
        for command in 'service-list', 'get-pools --detail', 'availability-zone-list', 'absolute-limits', 'type-list', 'qos-list', 'message-list', \
                'quota-usage admin', 'manageable-list ashlar@default#default', 'attachment-list', 'list-filters', 'version-list':
            with self.subTest(command):
                cinder(command)


if __name__ == '__main__':
    unittest.main()
