import { expect, test } from 'vitest'
import { ConnectorReceiver } from '../../../../src/connectors/queue/receiver.ts'
import type { MatchedInbox } from '../../../../src/dist/index.ts'
import { connectorInbox } from '../../../../src/domain/connector-inbox.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { NO_BYTES, NO_EXPIRY } from '../../../../src/domain/message.ts'
import { Publication } from '../../../../src/mqtt/routing/publication.ts'
import { PublishCompletion } from '../../../../src/mqtt/routing/publish-completion.ts'
import { TenantBackpressure } from '../../../../src/mqtt/routing/waiting/tenant-backpressure.ts'
import { TenantQuotaUsage } from '../../../../src/tenant/quota/tenant-usage.ts'

test("each copy in a connector's queue is charged to the tenant's fan-out rate", () => {
  const tenant = 'acme' as TenantId
  const use = new TenantQuotaUsage(tenant)
  const rate = use.rates.persistentFanoutBytesPerSecond
  rate.setShare(1_000)
  const parts = {
    quotas: { of: () => use },
    inbox: { insert() {}, fullQueues: { has: () => false, isAtCeiling: () => false } },
  }
  const delivery = new ConnectorReceiver(parts as never)
  const queues = ['a', 'b', 'c'].map((name) => ({ inbox: connectorInbox({ name, id: name }, 0, 1) }) as MatchedInbox)
  const publication = new Publication()
  const fields = { qos: 0, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, timestamp: 1 } as const
  publication.fromMessage({ ...fields, topic: 't', payload: Buffer.alloc(100), publisher: 'p' })
  delivery.deliver(
    tenant,
    publication,
    { connectors: queues } as never,
    new PublishCompletion(new TenantBackpressure({ add() {}, remove() {} }), 'none', () => {}),
  )
  expect([rate.used, use.slowed]).toEqual([300, true])
})
