"""`openstack volume ...` as people use it."""

import unittest

from clients import ask, osc, other_project, read, until, write


def status(kind, name, who=None):
    def shown():
        fields = ask(f'{kind} show {name}', who)
        return fields.get('status') or fields['Status']
    return shown


def make(words, name):
    """The id of a volume that is `available`."""
    made = ask(f'volume create {words} {name}')
    assert made['status'] == 'creating', made
    until(status('volume', name), 'available')
    return made['id']


class OpenStackClient(unittest.TestCase):
    def test_copies_of_a_volume_hold_what_it_held(self):
        origin = make('--size 1 --bootable --property purpose=boot', 'osc-boot')
        write(origin, 1)
        ask('volume snapshot create --volume osc-boot osc-snapshot')
        until(status('volume snapshot', 'osc-snapshot'), 'available')
        write(origin, 2)
        from_snapshot, from_volume = make('--snapshot osc-snapshot --size 2', 'osc-old'), make('--source osc-boot', 'osc-new')
        read(from_snapshot, 1)
        read(from_volume, 2)
        shown = ask('volume show osc-old')
        self.assertEqual((shown['size'], shown['bootable'], shown['snapshot_id'] is None), (2, True, False))
        osc('volume revert osc-snapshot')
        until(status('volume', 'osc-boot'), 'available')
        read(origin, 1)
        osc('volume snapshot delete osc-snapshot')
        until(status('volume snapshot', 'osc-snapshot'), None)
        osc('volume delete osc-boot osc-old osc-new')
        until(status('volume', 'osc-boot'), None)

    def test_a_volume_grows_and_changes_its_name_and_type(self):
        ask('volume type create --property ashlar:provision=lazy osc-type')
        make('--size 1', 'osc-small')
        osc('volume set --size 3 osc-small')
        until(status('volume', 'osc-small'), 'available')
        osc('volume set --name osc-large --property a=b --description large --type osc-type osc-small')
        until(lambda: ask('volume show osc-large')['type'], 'osc-type')
        until(status('volume', 'osc-large'), 'available')
        osc('volume unset --property a osc-large')
        shown = ask('volume show osc-large')
        self.assertEqual((shown['size'], shown['properties'], shown['description']), (3, {}, 'large'))
        self.assertIn('osc-large', [row['Name'] for row in ask('volume list --long --status available')])
        osc('volume delete osc-large')
        until(status('volume', 'osc-large'), None)
        osc('volume type delete osc-type')

    def test_backups_are_restored_and_found_again(self):
        volume = make('--size 1', 'osc-saved')
        write(volume, 3)
        for name, how in ('osc-full', ''), ('osc-more', '--incremental'):
            ask(f'volume backup create {how} --name {name} osc-saved')
            until(status('volume backup', name), 'available')
            write(volume, 4)
        self.assertTrue(ask('volume backup show osc-more')['is_incremental'])
        read(make('--backup osc-full --size 1', 'osc-restored'), 3)
        ask('volume backup restore --force osc-more osc-saved')
        until(status('volume', 'osc-saved'), 'available')
        read(volume, 4)
        record = ask('volume backup record export osc-full')
        self.assertEqual(sorted(record), ['backup_service', 'backup_url'])
        osc('volume backup delete osc-more')
        until(status('volume backup', 'osc-more'), None)
        osc('volume backup delete osc-full')
        until(status('volume backup', 'osc-full'), None)
        osc('volume delete osc-saved osc-restored')

    def test_a_volume_goes_to_another_project(self):
        somebody = other_project()
        volume = make('--size 1', 'osc-given')
        request = ask('volume transfer request create --name osc-gift osc-given')
        until(status('volume', 'osc-given'), 'awaiting-transfer')
        ask(f"volume transfer request accept --auth-key {request['auth_key']} {request['id']}", somebody)
        until(status('volume', volume, somebody), 'available')
        self.assertNotIn('osc-given', [row['Name'] for row in ask('volume list')])
        osc(f'volume delete {volume}', somebody)

    def test_a_group_is_kept_and_copied_as_it_was_at_one_moment(self):
        ask('volume type create osc-in-group')
        ask('volume group type create osc-group-type')
        ask('volume group type set --property consistent_group_snapshot_enabled="<is> True" osc-group-type')
        ask('volume group create --volume-group-type osc-group-type --volume-type osc-in-group --name osc-group')
        until(status('volume group', 'osc-group'), 'available')
        volumes = [make('--size 1 --type osc-in-group', f'osc-member-{number}') for number in (1, 2)]
        osc(f"volume group add volume osc-group {' '.join(volumes)}")
        until(lambda: sorted(ask('volume group show --volumes osc-group')['Volumes']), sorted(volumes))
        until(status('volume group', 'osc-group'), 'available')
        write(volumes[0], 5)
        ask('volume group snapshot create --name osc-moment osc-group')
        until(status('volume group snapshot', 'osc-moment'), 'available')
        ask('volume group create --group-snapshot osc-moment --name osc-copy')
        until(status('volume group', 'osc-copy'), 'available')
        copies = [volume['id'] for volume in map(lambda id: ask(f'volume show {id}'), ask('volume group show --volumes osc-copy')['Volumes'])]
        self.assertEqual(len(copies), 2)
        osc('volume group snapshot delete osc-moment')
        until(status('volume group snapshot', 'osc-moment'), None)
        for group in 'osc-group', 'osc-copy':
            osc(f'volume group delete --force {group}')
            until(status('volume group', group), None)
        osc('volume group type delete osc-group-type')
        osc('volume type delete osc-in-group')

    def test_administrators_see_what_serves_the_volumes(self):
        self.assertTrue(all(row['State'] == 'up' for row in ask('volume service list')))
        self.assertTrue(ask('volume backend pool list --long'))
        osc('quota set --volumes 77 admin')
        quota = {row['Resource']: row['Limit'] for row in ask('quota show --volume admin')}
        self.assertEqual(quota['volumes'], 77)
        ask('volume summary --all-projects')
        osc('region list')


if __name__ == '__main__':
    unittest.main()
