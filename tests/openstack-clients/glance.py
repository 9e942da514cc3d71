"""A stand-in for Glance: glance.py IDENTITY_URL. Prints its URL once it listens, and serves until it is killed.

Of the Image API v2 (https://docs.openstack.org/api-ref/image/v2/) it has what the flows make the clients and the volume API use. As Glance it asks the
identity service whose a token is, so the one with which the API copies in the background has to be real. Images lie in memory: they have to be small.
"""

import hashlib
import http.client
import json
import sys
import time
import uuid
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

# Of an image without data.
UNKNOWN = dict.fromkeys(('size', 'virtual_size', 'checksum', 'os_hash_algo', 'os_hash_value'))
DEFAULTS = {
    'name': None, 'disk_format': None, 'container_format': None, 'visibility': 'shared', 'protected': False, 'os_hidden': False,
    'min_disk': 0, 'min_ram': 0, 'tags': [],
}
QCOW2_SIZE_FIELD = slice(24, 32)


class Refusal(Exception):
    """Its arguments: the status, and why."""


class Glance(ThreadingHTTPServer):
    def __init__(self, identity_url):
        super().__init__(('127.0.0.1', 0), Request)
        self.url = f'http://127.0.0.1:{self.server_port}'
        self.identity = urlsplit(identity_url)
        # Both by the image's id.
        self.images, self.data = {}, {}


class Request(BaseHTTPRequestHandler):
    protocol_version = 'HTTP/1.1'
    # Head and body are written apart, and the body would wait 40 ms for the head's acknowledgement.
    disable_nagle_algorithm = True

    def serve(self):
        # Also of what is refused: it would be taken for the next request.
        body = self.rfile.read(int(self.headers.get('Content-Length', 0)))
        try:
            self.route(urlsplit(self.path), body)
        except Refusal as refusal:
            status, why = refusal.args
            self.answer(status, f'<html><body><h1>{status.value} {status.phrase}</h1>{why}</body></html>'.encode(), 'text/html')

    do_GET = do_POST = do_PUT = do_DELETE = serve

    def route(self, url, body):
        match self.command, url.path.strip('/').split('/'):
            case 'GET', ['']:
                version = {'id': 'v2.7', 'status': 'CURRENT', 'links': [{'rel': 'self', 'href': f'{self.server.url}/v2/'}]}
                self.answer_json(HTTPStatus.MULTIPLE_CHOICES, {'versions': [version]})
            case 'GET', ['v2', 'images']:
                self.list(dict(parse_qsl(url.query)))
            case 'POST', ['v2', 'images']:
                self.create(json.loads(body))
            case 'GET', ['v2', 'images', image_id]:
                self.answer_json(HTTPStatus.OK, self.find(image_id))
            case 'DELETE', ['v2', 'images', image_id]:
                self.delete(self.find(image_id))
            case 'PUT', ['v2', 'images', image_id, 'file']:
                self.upload(self.find(image_id), body)
            case 'GET', ['v2', 'images', image_id, 'file']:
                self.download(self.find(image_id))
            case _:
                raise Refusal(HTTPStatus.NOT_FOUND, 'The resource could not be found.')

    def asker(self):
        """What the identity service knows of the request's token."""
        token, identity = self.headers.get('X-Auth-Token', ''), self.server.identity
        connection = http.client.HTTPConnection(identity.netloc)
        connection.request('GET', f'{identity.path}/auth/tokens?nocatalog', headers={'X-Auth-Token': token, 'X-Subject-Token': token})
        answer = connection.getresponse()
        told = answer.read()
        connection.close()
        if answer.status != HTTPStatus.OK:
            raise Refusal(HTTPStatus.UNAUTHORIZED, 'This server could not verify that you are authorized.')
        return json.loads(told)['token']

    def seen(self):
        asker = self.asker()
        is_admin = any(role['name'] == 'admin' for role in asker['roles'])
        # A copy, since other threads add images meanwhile.
        images = list(self.server.images.values())
        return [image for image in images if is_admin or image['visibility'] == 'public' or image['owner'] == asker['project']['id']]

    def find(self, image_id):
        for image in self.seen():
            if image['id'] == image_id:
                return image
        raise Refusal(HTTPStatus.NOT_FOUND, f'No image found with ID {image_id}')

    def list(self, query):
        is_hidden = query.get('os_hidden', '').lower() == 'true'
        images = [image for image in self.seen() if image['os_hidden'] == is_hidden and query.get('name') in (None, image['name'])]
        self.answer_json(HTTPStatus.OK, {'images': images, 'first': '/v2/images', 'schema': '/v2/schemas/images'})

    def create(self, wanted):
        owner, image_id, now = self.asker()['project']['id'], str(uuid.uuid4()), time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())
        path = f'/v2/images/{image_id}'
        own = UNKNOWN | {
            'id': image_id, 'owner': owner, 'status': 'queued', 'created_at': now, 'updated_at': now,
            'self': path, 'file': f'{path}/file', 'schema': '/v2/schemas/image',
        }
        for key, value in wanted.items():
            if key in own or key.startswith('os_glance'):
                raise Refusal(HTTPStatus.FORBIDDEN, f"Attribute '{key}' is read-only.")
            # A volume keeps all of its image as text, and must not give `min_disk` back so.
            kind = str if DEFAULTS.get(key) is None else type(DEFAULTS[key])
            if not isinstance(value, kind):
                raise Refusal(HTTPStatus.BAD_REQUEST, f"Provided object does not match schema 'image': {key} is {value!r}")
        self.server.images[image_id] = image = DEFAULTS | wanted | own
        self.answer_json(HTTPStatus.CREATED, image)

    def delete(self, image):
        del self.server.images[image['id']]
        self.server.data.pop(image['id'], None)
        self.answer(HTTPStatus.NO_CONTENT)

    def upload(self, image, data):
        if self.headers['Content-Type'] != 'application/octet-stream':
            raise Refusal(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, 'The data of an image are application/octet-stream.')
        if image['status'] != 'queued':
            raise Refusal(HTTPStatus.CONFLICT, f"Image status transition from {image['status']} to saving is not allowed")
        virtual_size = int.from_bytes(data[QCOW2_SIZE_FIELD], 'big') if image['disk_format'] == 'qcow2' else len(data)
        # Before the status: who sees `active` may ask for them.
        self.server.data[image['id']] = data
        image.update(
            size=len(data), virtual_size=virtual_size, checksum=hashlib.md5(data, usedforsecurity=False).hexdigest(),
            os_hash_algo='sha512', os_hash_value=hashlib.sha512(data).hexdigest(), status='active',
        )
        self.answer(HTTPStatus.NO_CONTENT)

    def download(self, image):
        if image['status'] == 'active':
            self.answer(HTTPStatus.OK, self.server.data[image['id']], 'application/octet-stream')
        else:
            self.answer(HTTPStatus.NO_CONTENT)

    def answer_json(self, status, value):
        self.answer(status, json.dumps(value).encode(), 'application/json')

    def answer(self, status, body=b'', kind=None):
        self.send_response(status)
        if kind:
            self.send_header('Content-Type', kind)
            self.send_header('Content-Length', len(body))
        self.end_headers()
        self.wfile.write(body)


if __name__ == '__main__':
    glance = Glance(sys.argv[1])
    print(glance.url, flush=True)
    glance.serve_forever()
