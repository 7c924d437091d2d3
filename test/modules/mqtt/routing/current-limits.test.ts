import { expect, test } from 'vitest'
import { ListenerProviders } from '../../../../src/auth/listener-providers.ts'
import { OfflineLimits, type UserDirectory } from '../../../../src/auth/offline-limits.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { systemClock } from '../../../../src/base/time/clock.ts'
import { DEFAULT_TENANT } from '../../../../src/domain/ids.ts'
import { NO_LIMIT } from '../../../../src/domain/queue-limits.ts'
import type { Inbox, OfflineQueue } from '../../../../src/inbox/index.ts'
import { CurrentLimits } from '../../../../src/mqtt/routing/sessions/current-limits.ts'
import type { Identity, SettingsPlugin } from '../../../../src/plugin/contract.ts'
import { SettingsSource } from '../../../../src/tenant/index.ts'

function provider(name: string, limitsOf?: UserDirectory['limitsOf'], hasCertificateRoles = false): OfflineLimits {
  const directory = limitsOf && { revision: () => 0, limitsOf }
  return new OfflineLimits(new ListenerProviders([{ name, directory }]), hasCertificateRoles)
}

/** Reviews a queue with 20,000 of 50,000 messages and the policy `refuse`, in a tenant with a limit of 10,000. */
function review(offlineLimits: OfflineLimits, limitsSource: string | null, plugin: SettingsPlugin | null = null) {
  const configured = { default: { queueMessagesMax: 10_000 } }
  const settings = new SettingsSource({ configured, plugin, logger: silentLogger })
  const current = new CurrentLimits({ inbox: {} as Inbox, settings, clock: systemClock, auth: { offlineLimits } })
  const limits = { messagesMax: 50_000, bytesMax: 1_000, dropPolicy: 'refuse' }
  const found = current.limitsOf(DEFAULT_TENANT, {
    user: 'u',
    limitsSource,
    limits,
    messages: 20_000,
    bytes: 1,
  } as OfflineQueue)
  return found && `${found.messagesMax} ${found.dropPolicy}`
}

const jwt = provider('jwt')
const raised = provider('builtin', (_tenant, _user, role) => ({ queueMessagesMax: role === 'r' ? 80_000 : 70_000 }))
const deleted = provider('builtin', () => 'no-user')
const login = (auth: OfflineLimits, identity: Partial<Identity> = {}) =>
  auth.sourceOf('tcp', { provider: auth === jwt ? 'jwt' : 'builtin', attributes: {}, ...identity } as Identity)

test.each([
  [
    "a login's limits stay, and the others follow the tenant",
    jwt,
    login(jwt, { limits: { queueMessagesMax: 50_000 } }),
    '50000 oldest',
  ],
  ["a login's policy stays", jwt, login(jwt, { limits: { queueDropPolicy: 'refuse' } }), '10000 refuse'],
  ['a stored user is read again', raised, login(raised), '70000 oldest'],
  ["so is a certificate's role", raised, login(raised, { attributes: { certificateRole: 'r' } }), '80000 oldest'],
  ["a deleted user's backlog stays", deleted, login(raised), '20000 oldest'],
  ['a node without the users decides nothing', provider('builtin', () => 'unavailable'), login(raised), null],
  ['a node with another provider changes nothing', provider('file', () => undefined), login(raised), '50000 refuse'],
  ['without a source, a limit rises', raised, null, '70000 oldest'],
  ["a restored session's provider is no source", deleted, 'builtin', '50000 oldest'],
  ['without a source, no limit falls', deleted, null, '50000 oldest'],
  ['without a source, what a login may have set stays', jwt, null, '50000 refuse'],
  [
    "without a source, what a certificate's role may have set stays",
    provider('builtin', () => 'no-user', true),
    null,
    '50000 refuse',
  ],
])('%s', (_, auth, source, expected) => {
  expect(review(auth, source)).toBe(expected)
})

test('a node whose settings plugin has failed decides nothing', () => {
  const provide = (): never => {
    throw new Error('down')
  }
  expect(review(jwt, '', { name: 'broken', provide })).toBeNull()
})

test('without a source, only a limit that equals the former default is removed', () => {
  const settings = new SettingsSource({ configured: {}, plugin: null, logger: silentLogger })
  const auth = { offlineLimits: jwt }
  const current = new CurrentLimits({ inbox: {} as Inbox, settings, clock: systemClock, auth })
  const limitsOf = (messagesMax: number, bytesMax: number) =>
    current.limitsOf(DEFAULT_TENANT, { limitsSource: null, limits: { messagesMax, bytesMax } } as OfflineQueue)
  expect(limitsOf(10_000, 2 ** 20)).toEqual({ messagesMax: NO_LIMIT, bytesMax: 2 ** 20 })
  expect(limitsOf(500, 2 ** 26)).toEqual({ messagesMax: 500, bytesMax: NO_LIMIT })
})
