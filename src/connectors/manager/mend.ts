import { deleteRoute, storedRoutes } from '../../dist/index.ts'
import { isConnectorInbox, parseConnectorInbox } from '../../domain/connector-inbox.ts'
import { deleteSubscription } from '../../inbox/index.ts'
import type { Mend } from '../../kv/mend/mend.ts'
import { settingBounds, settingKey } from '../../kv/meta/schema.ts'
import { CONNECTORS_SECTION, recordKey } from './records.ts'

/** Unsubscribes the queues of a connector whose definition is lost, because they would fill up and refuse publishes. */
export function mendConnectors(mend: Mend): void {
  if (mend.lost('cluster', settingBounds(CONNECTORS_SECTION, '')).length === 0) return
  for (const route of storedRoutes(mend)) {
    const { tenant, receiver, filter, incarnation } = route
    if (receiver.kind !== 'inbox' || !isConnectorInbox(receiver.inbox)) continue
    const name = recordKey(tenant, parseConnectorInbox(receiver.inbox).name)
    if (!mend.mayHaveLost('cluster', settingKey(CONNECTORS_SECTION, name))) continue
    deleteRoute(mend, route)
    deleteSubscription(mend, { tenant, inbox: receiver.inbox }, incarnation, filter)
  }
}
