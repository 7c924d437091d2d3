import { DelayedNode } from '../../delayed/node.ts'
import { nameDelayed, reconcileDelayed } from '../../delayed/store/reconcile.ts'
import type { Router } from '../../mqtt/index.ts'
import { DeadLetterAdmin } from '../dead-letters/admin.ts'
import { republisher } from '../dead-letters/republish.ts'
import type { FeatureDescriptor, RunningFeature } from '../descriptor.ts'
import { DelayedAdmin } from './admin.ts'
import { DELAYED_BACKUP } from './backup.ts'
import { delayedOutlet } from './outlet.ts'
import { DelayedPrefix } from './prefix.ts'
import { delayedRoutes } from './routes.ts'
import { DELAYED_SALVAGE } from './salvage.ts'

export const delayedFeature = {
  keySpace: {
    name: 'delayed',
    nameRecord: nameDelayed,
    salvage: DELAYED_SALVAGE,
    reconcile: reconcileDelayed,
  },
  backup: DELAYED_BACKUP,
  open(context) {
    const { ranges, ledIds, settings, clock } = context
    const { deadLetters } = context.inbox
    let router: Router | null = null
    const node = new DelayedNode({
      ...context,
      space: ranges.keySpace('delayed'),
      led: () => ledIds('delayed'),
      isHeld: (tenant) => !context.states.isActive(tenant),
      watchHeld: (listener) => context.states.watch(listener),
    })
    const delayed = node.client
    context.rangeBytes.set('delayed', node.bytes)
    return {
      parts: { delayed, delayedDeadLetters: deadLetters },
      prefixes: [new DelayedPrefix(context, delayed)],
      tenantData: {
        count: async (tenant) => ({ delayedMessages: (await delayed.usage(tenant)).messages }),
        remove: (tenant) => delayed.removeTenant(tenant).then(() => true),
      },
      start: (started) => {
        router = started
        node.start(delayedOutlet({ ...context, router, deadLetters }))
      },
      routes: () =>
        delayedRoutes(
          new DelayedAdmin({ delayed, settings, clock }),
          new DeadLetterAdmin(deadLetters, clock),
          republisher(context, router!),
        ),
      collect: (sink) => node.collect(sink),
      drain: (msMax) => node.stop(msMax),
    } satisfies RunningFeature
  },
} satisfies FeatureDescriptor
