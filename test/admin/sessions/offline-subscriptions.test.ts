import { expect, test } from 'vitest'
import { awaySubscriptions } from '../../../src/admin/sessions/offline-subscriptions.ts'
import type { Member } from '../../../src/cluster/member-list.ts'
import type { StoredSession, SubscribeWish } from '../../../src/mqtt/index.ts'
import { Everywhere } from '../../../src/rpc/broadcast.ts'
import { flock } from './local-cluster.ts'

test('an offline session is subscribed by a node with the mqtt role, if there is one, to enforce quotas', async () => {
  const done: string[] = []
  const members = [
    { id: 'id-api', state: 'alive', roles: ['api'] },
    { id: 'id-mqtt', state: 'alive', roles: ['mqtt'] },
  ]
  const [api, mqtt] = flock('api', 'mqtt').map(({ control }, i) => {
    const subscribe = async ({ inbox }: StoredSession, { filter }: SubscribeWish) => {
      done.push(`${members[i]!.id} ${inbox} ${filter}`)
      return 0x97
    }
    const known = () => members.map((member, k) => ({ ...member, self: k === i })) as unknown as Member[]
    const here = { subscribe, unsubscribe: async () => true }
    return awaySubscriptions(here, control, new Everywhere(control, known, 'mqtt'))
  })
  const session = { tenant: 't', inbox: 'c', incarnation: 1 } as StoredSession
  const wish = (filter: string) => ({ filter }) as SubscribeWish
  expect(await api!.subscribe(session, wish('a'))).toBe(0x97)
  await mqtt!.subscribe(session, wish('b'))
  members[1]!.state = 'dead'
  await api!.subscribe(session, wish('c'))
  expect(done).toEqual(['id-mqtt c a', 'id-mqtt c b', 'id-api c c'])
})
