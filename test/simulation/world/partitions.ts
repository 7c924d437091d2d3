import type { TenantId } from '../../../src/domain/ids.ts'
import { parseSharedFilter } from '../../../src/domain/topic.ts'
import { groupInbox, inboxStart, partitionInbox, type WholeQueue } from '../../../src/inbox/index.ts'
import { firstDepth } from '../../../src/inbox/partitions/store/partitions.ts'
import { nameOf } from '../../../src/inbox/store/schema.ts'
import type { Machine, Node } from './node.ts'
import { oneOf } from './plan.ts'
import type { BrokerWorld } from './world.ts'

/** The tenants whose workloads have groups. */
const TENANTS = ['a', 'b', 'consumers'] as TenantId[]
const DEPTH_MAX = 3

export function partitionKey(tenant: string, queue: string, partition = 0): Buffer {
  const group = { tenant: tenant as TenantId, ...parseSharedFilter(queue)! }
  return inboxStart(group.tenant, partitionInbox(groupInbox(group), partition))
}

/** Divides one partition with the shipped steps, without waiting for load. */
export function divide(node: Node, tenant: string, queue: string, partition: number, depth: number): Promise<void> {
  return node.dataPlane.parts.inbox.divider.divide(nameOf(partitionKey(tenant, queue, partition)), depth)
}

/** Divides a random partition, and often gives the new one a range of its own. */
export async function divideAnyGroup(it: BrokerWorld, { node }: Machine): Promise<void> {
  if (node === null) return
  const { random } = it.world
  const groups: [TenantId, WholeQueue][] = []
  for (const tenant of TENANTS) {
    const { queues } = await node.dataPlane.parts.inbox.queues.list(tenant, {
      kind: 'group',
      sort: 'messages',
      limit: 20,
    })
    for (const queue of queues) groups.push([tenant, queue])
  }
  if (groups.length === 0) return
  const [tenant, { name, partitions }] = oneOf(random, groups)
  const { partition = 0, children = [] } = oneOf(random, partitions).division ?? {}
  const depth = firstDepth(partition) + children.length
  // A crash may have interrupted the previous division.
  if (children.length > 0) await divide(node, tenant, name, partition, depth - 1)
  if (depth >= DEPTH_MAX) return
  await divide(node, tenant, name, partition, depth)
  it.count('divisions')
  const child = partitionKey(tenant, name, partition + 2 ** depth)
  if (random.below(3) === 0) await splitAt(it, child)
}

export function splitAt({ up }: BrokerWorld, key: Buffer): Promise<unknown> {
  return Promise.allSettled(up.map(({ node }) => node!.ranges.store.split('inbox', key)))
}
