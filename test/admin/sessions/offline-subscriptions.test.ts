import { expect, test } from 'vitest'
import { offlineSubscriptions } from '../../../src/admin/sessions/offline-subscriptions.ts'
import type { Member } from '../../../src/cluster/member-list.ts'
import type { AdminSubscription, StoredSession } from '../../../src/mqtt/index.ts'
import { ClusterBroadcast } from '../../../src/rpc/broadcast.ts'
import { localAdminCluster } from './local-cluster.ts'

test('an offline session is subscribed by a node with the mqtt role, if there is one, to enforce quotas', async () => {
  const done: string[] = []
  const members = [
    { id: 'id-api', state: 'alive', roles: ['api'] },
    { id: 'id-mqtt', state: 'alive', roles: ['mqtt'] },
  ]
  const [api, mqtt] = localAdminCluster('api', 'mqtt').map(({ control }, i) => {
    const subscribe = async ({ inbox }: StoredSession, { filter }: AdminSubscription) => {
      done.push(`${members[i]!.id} ${inbox} ${filter}`)
      return 0x97
    }
    const known = () => members.map((member, k) => ({ ...member, self: k === i })) as unknown as Member[]
    const here = { subscribe, unsubscribe: async () => true }
    return offlineSubscriptions(here, control, new ClusterBroadcast(control, known, 'mqtt'))
  })
  const session = { tenant: 't', inbox: 'c', incarnation: 1 } as StoredSession
  const wish = (filter: string) => ({ filter }) as AdminSubscription
  expect(await api!.subscribe(session, wish('a'))).toBe(0x97)
  await mqtt!.subscribe(session, wish('b'))
  members[1]!.state = 'dead'
  await api!.subscribe(session, wish('c'))
  expect(done).toEqual(['id-mqtt c a', 'id-mqtt c b', 'id-api c c'])
})
