import { hlcToMs } from '../../base/time/hlc.ts'
import { NO_EXPIRY } from '../../domain/message.ts'
import type * as proto from '../../rpc/generated/backup.ts'
import {
  backupMessage,
  messageOf,
  named,
  ownTenant,
  type RecordType,
  type RetainedRecord,
} from '../backup/format/index.ts'
import { messageProblem } from '../backup/format/validation.ts'
import { predicted } from '../backup/restore/report.ts'
import { hasAny } from '../backup/restore/times.ts'
import { type BackupStage, ofType, positionAt } from '../backup/stage.ts'

const RETAINED: RecordType<RetainedRecord> = {
  name: 'retained',
  field: 9,
  schema: backupMessage('Retained'),
  decode: ({ tenant, message }: proto.Retained) => ({
    type: 'retained',
    tenant: tenant as RetainedRecord['tenant'],
    message: messageOf('retained', message),
  }),
  label: 'retained messages',
  describe: ({ tenant, message }) => named('retained message', message.topic, tenant),
  problemOf: ({ message }) => (message.payload.length === 0 ? 'an empty payload' : messageProblem(message)),
  tenantOf: ownTenant,
}

export const RETAIN_BACKUP: BackupStage = {
  name: 'retained',
  order: 80,
  types: [RETAINED],
  export: {
    code: 8,
    async read({ parts, scope, position, add }) {
      const { messages, next } = await parts.exporters.retain.page(scope.tenant, position?.from ?? null)
      for (const { tenant, message } of messages) add({ type: 'retained', tenant, message })
      return positionAt(next)
    },
  },
  async restore({ parts: { retain, clock }, records, options, report }) {
    const nowMs = clock.now()
    const all = ofType(records, 'retained')
    const live = all.filter(({ message: { expirySeconds, timestamp } }) => {
      return expirySeconds === NO_EXPIRY || hlcToMs(timestamp) + expirySeconds * 1000 > nowMs
    })
    report.counts.expired.retained += all.length - live.length
    const outcomes = await (options.dryRun ? retain.preview(live) : retain.restore(live, options.replace))
    for (const [at, record] of live.entries()) report.add(record, predicted(outcomes[at]!, options))
  },
  hasTimedData: ({ exporters }) => hasAny((position: Uint8Array | null) => exporters.retain.page(null, position)),
}
