import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { Member } from '../../../../src/cluster/member-list.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { EventBus } from '../../../../src/events/index.ts'
import { NodeClient } from '../../../../src/features/cluster/node-service/client.ts'
import { formatQuotas } from '../../../../src/features/tenant/cli/quotas.ts'
import { QuotaAdmin } from '../../../../src/features/tenant/quota-admin.ts'
import { Quotas, SettingsSource } from '../../../../src/tenant/index.ts'
import { decodeUsageMessage } from '../../../../src/tenant/quota/usage-messages.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import { InProcessServices } from '../../rpc/service-rig.ts'
import { serveNode } from '../cluster/node-service-rig.ts'

const acme = 'acme' as TenantId

test('usage is summed over all nodes and shown with its limit, and a dead node is reported', async () => {
  const clock = new ManualClock()
  const settings = new SettingsSource({
    configured: { acme: { connectionsMax: 100 } },
    plugin: null,
    logger: silentLogger,
  })
  const member = (id: string, state: string) => ({ id, name: id, state, roles: [] }) as unknown as Member
  const members = [member('n1', 'alive'), member('n2', 'alive'), member('n3', 'dead')]
  const services = new InProcessServices(() => members)
  let usage = async () => ({ topics: 7, bytes: 70 })
  const desk = ['n1', 'n2'].map((id, i) => {
    const quotas = new Quotas({ clock, settings, events: new EventBus({ clock, logger: silentLogger }) })
    quotas.of(acme).totals.connections.setOwn(20 + i)
    quotas.of(acme).totals.sessionMemoryBytes.setOwn(1024)
    const hub = services.hub(id)
    const admin = new QuotaAdmin({ nodes: new NodeClient(hub), quotas, settings, retain: { usage: () => usage() } })
    serveNode(hub, { quotas: admin })
    return admin
  })[0]!
  const list = await desk.list(acme)
  expect(list.quotas).toHaveLength(23)
  const used = list.quotas.filter((quota) => quota.used !== 0)
  expect(formatQuotas({ ...list, quotas: used })).toBe(
    [
      'QUOTA               USED  LIMIT',
      'connections         41    100      41 %',
      'sessionMemoryBytes  2KiB  none',
      'retainTopics        7     2000000  0 %',
      'retainBytes         70    1GiB     0 %',
      'Usage on n3 is not included: it is dead\n',
    ].join('\n'),
  )
  // If the retain ranges have no quorum, the other quotas are still reported.
  usage = () => Promise.reject(new BrokerError('NO_QUORUM', 'no leader'))
  const { quotas } = await desk.list(acme)
  expect(quotas.find(({ name }) => name === 'connections')).toMatchObject({ used: 41 })
  const retained = quotas.filter(({ name }) => name === 'retainTopics')
  expect(formatQuotas({ ...list, quotas: retained, silent: [] })).toMatch(/retainTopics +unknown +2000000 +-\n/)
})

test('malformed usage messages are ignored', () => {
  for (const text of ['', '{}', '{"whole":true,"report":{"a":{"connections":"x"}}}', '{"whole":1,"report":{}}']) {
    expect(decodeUsageMessage(Buffer.from(text))).toBeNull()
  }
})
