import { expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { encodePresence, presenceTopic } from '../../../../src/domain/presence.ts'
import { PresenceAdmin, type PresenceParts } from '../../../../src/features/presence/admin.ts'
import { type RetainPageRequest, topicKey } from '../../../../src/retain/index.ts'
import { MESSAGE } from '../backup/sample.ts'

const tenant = 'acme' as TenantId
const settings = { of: () => ({ presence: true, presenceClientIds: [] }) }
const ALL = { online: null, prefix: '', after: '', limit: 100 }

test('a request scans at most 5,000 states, and its cursor continues the search', async () => {
  const messages = Array.from({ length: 6_000 }, (_, i) => {
    const state = { clientId: `d${1_000 + i}`, online: i !== 5_500, version: 1, timeMs: 1, user: '' }
    return {
      ...MESSAGE,
      topic: presenceTopic(state.clientId),
      payload: encodePresence(state),
      timestamp: state.version,
    }
  })
  const keys = messages.map(({ topic }) => topicKey(tenant, topic))
  let scanned = 0
  const match = async (_tenant: TenantId, _filter: string, { after, messagesMax }: RetainPageRequest) => {
    const from = keys.findIndex((key) => key.compare(after!) >= 0)
    scanned += messagesMax
    return { messages: messages.slice(from, from + messagesMax), next: keys[from + messagesMax] ?? null }
  }
  const admin = new PresenceAdmin({ settings, retain: { match } } as unknown as PresenceParts)
  const first = await admin.list(tenant, { ...ALL, online: false }, async () => {})
  expect([first.clients, scanned]).toEqual([[], 5_000])
  const second = await admin.list(tenant, { ...ALL, online: false, after: first.next! }, async () => {})
  expect(second).toMatchObject({ clients: [{ clientId: 'd6500' }], next: null })
})
