import { nameRetained, reconcileRetained } from '../../retain/store/reconcile.ts'
import type { FeatureDescriptor } from '../descriptor.ts'
import { RETAIN_BACKUP } from './backup.ts'
import { RETAIN_SALVAGE } from './salvage.ts'

export const retainFeature = {
  keySpace: {
    name: 'retain',
    nameRecord: nameRetained,
    salvage: RETAIN_SALVAGE,
    reconcile: reconcileRetained,
  },
  backup: RETAIN_BACKUP,
  open: ({ retain, ledIds }) => ({
    tenantData: {
      count: async (tenant) => ({ retainedMessages: (await retain.usage(tenant)).topics }),
      remove: (tenant) => retain.removal.advance(tenant),
      forget: (tenant) => {
        for (const part of [retain, retain.lastValues, retain.removal]) part.forget(tenant)
      },
    },
    collect: (sink) => {
      const { topics, bytes } = retain.stats(ledIds('retain'))
      sink.gauge('flockmq_retain_topics', 'Retained messages in ranges that this node leads', topics)
      sink.gauge('flockmq_retain_bytes', 'Bytes of retained messages in ranges that this node leads', bytes)
    },
  }),
} satisfies FeatureDescriptor
