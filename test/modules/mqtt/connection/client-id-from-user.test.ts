import { expect, test } from 'vitest'
import { NoAuth } from '../../../../src/auth/none.ts'
import { REASON } from '../../../../src/mqtt/codec/index.ts'
import type { CertificateInfo } from '../../../../src/mqtt/listener/index.ts'
import type { AuthPlugin } from '../../../../src/plugin/index.ts'
import { identityOf } from '../session/values.ts'
import { Harness } from './harness.ts'

const LISTENER = { clientIdFromUser: {} }

async function start(provider: Pick<AuthPlugin, 'authenticate'> = new NoAuth()) {
  const ids: string[] = []
  const authenticate: AuthPlugin['authenticate'] = (request) => {
    ids.push(request.clientId)
    return provider.authenticate(request)
  }
  return { harness: await new Harness({ auth: { authenticate } }).start(), ids }
}

test.each([3, 4, 5] as const)('MQTT level %i: a client can take over only its own user', async (version) => {
  const { harness, ids } = await start()
  const connect = async (username: string, clientId: string) => {
    const client = harness.begin({ version, username, clientId }, LISTENER)
    expect(await client.expect('connack')).toMatchObject({ reasonCode: 0 })
    return client
  }
  const ann = await connect('acme/ann', 'same')
  await connect('acme/bob', 'same')
  await connect('acme/eve', 'ann')
  expect(ann.closed).toBe(false)
  await connect('acme/ann', 'other')
  await ann.expectClose()
  expect(ids).toEqual(['ann', 'bob', 'eve', 'ann'])
})

test('an MQTT 5 client without an id receives its name as the assigned id', async () => {
  const { harness } = await start()
  const connack = await harness.begin({ username: 'ann', clientId: '' }, LISTENER).expect('connack')
  expect(connack.properties.assignedClientIdentifier).toBe('ann')
})

test('if a certificate names the user, the user name in CONNECT does not count', async () => {
  const { harness, ids } = await start(new NoAuth(() => ({ tenantFrom: 'none', userFrom: 'cn' })))
  const certificate = { commonName: 'pump', subject: {}, fingerprint: '', expiresAtMs: null } as CertificateInfo
  const client = harness.begin({ username: 'ann' }, { certificate, clientIdFromUser: { userFromCert: 'cn' } })
  expect(await client.expect('connack')).toMatchObject({ reasonCode: 0 })
  expect(ids).toEqual(['pump'])
})

test.each([null, '', 'x'.repeat(1_025)])('a user name that cannot be an id is refused (%#)', async (username) => {
  const { harness } = await start()
  const connack = await harness.begin({ username, clientId: 'ann' }, LISTENER).expect('connack')
  expect(connack.reasonCode).toBe(REASON.NOT_AUTHORIZED)
})

test('a client does not get the name that it claims if its provider accepts it as another user', async () => {
  const { harness } = await start({
    authenticate: () => ({ result: 'accepted', identity: identityOf({ user: 'eve' }) }),
  })
  const connack = await harness.begin({ username: 'ann' }, LISTENER).expect('connack')
  expect(connack.reasonCode).toBe(REASON.NOT_AUTHORIZED)
})
