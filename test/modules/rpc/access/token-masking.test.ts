import { expect, test } from 'vitest'
import { generateSecret } from '../../../../src/auth/generated-secret.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { DEFAULT_TENANT } from '../../../../src/domain/ids.ts'
import { EventBus } from '../../../../src/events/index.ts'
import { entryOf } from '../../../../src/features/audit/entries.ts'
import { Trace } from '../../../../src/features/diagnostics/trace.ts'
import { ANONYMOUS } from '../../../../src/rpc/access/api-access.ts'
import { hasToken, maskSecrets, maskTokens } from '../../../../src/rpc/access/token-masking.ts'

const STORED = `fmq_${'Ab-_'.repeat(13)}`
const jwt = (header: string) => `${Buffer.from(header).toString('base64url')}.eyJzdWIiOiJ4In0.c2lnbmF0dXJl`
maskSecrets(['c0nfigured+t(ken', 'first+half+0/second+half+1', 'password', '12345678'])

test.each([
  [STORED, '[token]'],
  [`Bearer ${STORED}, again ${STORED}`, 'Bearer [token], again [token]'],
  [`device-${jwt('{"alg":"HS256"}')}`, 'device-[token]'],
  [jwt('{\n  "alg": "HS256"\n}'), '[token]'],
  ['acme/c0nfigured+t(ken', 'acme/[token]'],
  ['tenant=first+half+0 user=second+half+1', 'tenant=[token] user=[token]'],
])('%s is masked', (text, masked) => expect(maskTokens(text)).toBe(masked))

test.each([
  ['%', '[token]'],
  ['dev:%', 'dev:[token]'],
  ['%/dev', '[token]/dev'],
  ['dev%', 'dev[token]'],
  ['fmq%', '[token]'],
])('a generated secret is masked in %j', (text, masked) => {
  expect(maskTokens(text.replace('%', generateSecret().password))).toBe(masked)
})

test('a name with the form of a generated secret may be passed on, unlike a token', () => {
  expect(['fmqSensorNorthBuildingFloor12', `a=${STORED}`].map(hasToken)).toEqual([false, true])
})

test('ordinary text is kept', () => {
  for (const text of [
    'fmq_sensor',
    'fmqSensor17',
    'fmq0f8fad5bd9cb469fa16570867728950e',
    'fmq0F8FAD5BD9CB469FA16570867728950E',
    'eye-tracking-camera.hall.1',
    'password 12345678',
    'eyJ'.repeat(20_000),
  ])
    expect(maskTokens(text)).toBe(text)
})

test('events, traces and audit entries hold no token', () => {
  const events = new EventBus({ clock: systemClock, logger: silentLogger })
  const trace = new Trace(DEFAULT_TENANT, { client: null, topic: null, address: null })
  events.add(trace)
  events.drop('queue-full', DEFAULT_TENANT, STORED, `devices/${STORED}`, 1)
  expect(trace.read(0, 1).events).toMatchObject([{ clientId: '[token]', detail: { topic: 'devices/[token]' } }])
  const call = { caller: ANONYMOUS, address: '', protocol: 'http', operation: '', tenant: null, error: null } as const
  expect(entryOf({ ...call, outcome: 'ok', target: { client: STORED } }, 0, 'n1').target).toEqual({ client: '[token]' })
})
