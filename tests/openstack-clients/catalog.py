"""Names services in the catalog: catalog.py TYPE=URL... Without a URL the service is taken out of it."""

import sys

import openstack

identity = openstack.connect().identity
for kind, url in (word.split('=', 1) for word in sys.argv[1:]):
    if url:
        service = identity.create_service(type=kind, name=kind)
        identity.create_endpoint(service_id=service.id, interface='public', region_id='RegionOne', url=url)
    else:
        [service] = identity.services(type=kind)
        identity.delete_service(service, ignore_missing=False)
