import { isPresenceState, isPresenceTopic } from '../../domain/presence.ts'
import { PresenceMetrics } from '../../presence/metrics.ts'
import { Presence } from '../../presence/publisher.ts'
import { PresenceRepair } from '../../presence/repair.ts'
import type { FeatureDescriptor, RunningFeature } from '../descriptor.ts'
import { PresenceAdmin } from './admin.ts'
import { PRESENCE_BACKUP } from './backup.ts'
import { presenceRoutes } from './routes.ts'

/** Presence has no key space. `inbox` records each change with its session, and `retain` keeps the published states. */
export const presenceFeature = {
  backup: PRESENCE_BACKUP,
  open({ ranges, inbox, retain, settings, states, labelsMax, clock, log }) {
    const led = () => ranges.led('retain')
    const metrics = new PresenceMetrics({ retain, settings, led, labelsMax, clock, log })
    const admin = new PresenceAdmin({ retain, settings, clock })
    let publisher: Presence | undefined
    let repair: PresenceRepair | undefined
    return {
      prefixes: [
        {
          kind: 'reserved',
          reason: 'only the broker publishes there while presence is on',
          matches: (_tenant, topic) => isPresenceTopic(topic),
          isOn: (tenant) => settings.of(tenant).presence,
          owner: { origin: 'presence', wrote: isPresenceState },
        },
      ],
      start: (router) => {
        publisher = new Presence({ router, retain, settings, states, clock, log })
        inbox.announcePresenceTo(publisher)
        repair = new PresenceRepair({ retain, settings, states, led, clock, log })
      },
      // The states are retained messages, and go with those.
      tenantData: {
        count: async () => ({}),
        remove: async () => true,
        forget: (tenant) => {
          publisher?.forget(tenant)
          admin.forget(tenant)
        },
      },
      routes: () => presenceRoutes(admin),
      prepare: () => metrics.prepare(),
      collect: (sink) => {
        publisher?.collect(sink)
        metrics.collect(sink)
      },
      // `inbox` waits for the pending states when it leaves.
      drain: async () => repair?.stop(),
      stop: () => {
        admin.stop()
        metrics.stop()
      },
    } satisfies RunningFeature
  },
} satisfies FeatureDescriptor
