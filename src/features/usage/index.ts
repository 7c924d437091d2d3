import { civilClock } from '../../base/time/civil-time.ts'
import { USAGE_OPTIONS } from '../../config/schema-metrics.ts'
import { MetaRecordStore } from '../../kv/controller/record-store.ts'
import { fileRecord } from '../../kv/files/records.ts'
import { USAGE_DAYS_DEFAULT, USAGE_KIND } from '../../tenant/usage/usage-retention.ts'
import type { FeatureDescriptor, RunningFeature } from '../descriptor.ts'
import { tenantAccounts, USAGE_BACKUP } from './backup.ts'
import { expire } from './expiry.ts'
import { Ledger } from './ledger.ts'
import { UsageReader } from './reader.ts'
import { Transaction } from './records.ts'
import { usageRoutes } from './routes.ts'
import { StoredBytes } from './stored-bytes.ts'
import { UsageWriter } from './writer.ts'

/** Keeps each tenant's daily usage. It opens after the features that add to `rangeBytes`. */
export const usageFeature = {
  backup: USAGE_BACKUP,
  open(context) {
    const { ranges, scheduler, states, usage: options } = context
    const clock = civilClock(context.clock)
    const records = new MetaRecordStore({
      meta: ranges.metaRanges,
      local: ranges.meta,
      isRegistered: () => true,
      clock,
    })
    const reader = new UsageReader(records, clock, () => {
      const stored = fileRecord(ranges.meta.state, USAGE_KIND, USAGE_KIND)?.value
      // Until the files of all nodes are known, nothing that one of them could keep may expire.
      return stored ? Number(stored.retentionDays ?? USAGE_DAYS_DEFAULT) : USAGE_OPTIONS.retentionDays.max
    })
    let expiredBefore = 0
    const writer = new UsageWriter({
      ...options,
      node: context.node,
      random: context.random,
      processes: () => ranges.meta.state.members.size,
      log: context.log,
      meter: context.meter,
      clock,
      records,
      stored: new StoredBytes(context.rangeBytes, (keySpace) => ranges.led(keySpace)),
      isDeleting: (tenant) => states.of(tenant) === 'deleting',
      pause: () => scheduler.turn('background', ''),
      expire: async () => {
        const { from } = reader.kept
        if (from !== expiredBefore && ranges.led('cluster').length > 0 && (await expire(records, from)))
          expiredBefore = from
      },
    })
    return {
      parts: { usage: reader, usageAccounts: tenantAccounts(records) },
      tenantData: {
        // A deletion removes no usage. It only hides it from the next tenant of that name.
        count: async () => ({}),
        remove: async (tenant) => {
          await records.sync()
          const transaction = new Transaction(records)
          const isClosed = new Ledger(transaction, tenant).close(Math.round(clock.now()))
          return (await transaction.commit()) && isClosed
        },
        forget: (tenant) => writer.forget(tenant),
      },
      start: () => writer.start(),
      routes: () => usageRoutes(reader),
      collect: () => {},
      drain: (msMax) => writer.drain(msMax),
      stop: () => writer.stop(),
    } satisfies RunningFeature
  },
} satisfies FeatureDescriptor
