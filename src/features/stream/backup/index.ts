import { nullIfNotFound } from '../../../base/errors.ts'
import { type BackupStage, positionAt } from '../../backup/stage.ts'
import { exportStreams, type StreamExportParts } from './export.ts'
import { positionProblem, STREAM, STREAM_MESSAGE } from './records.ts'
import { clampPositions, restoreStreams, type StreamRestoreParts, withRestoredPositions } from './restore.ts'

/** Streams come before sessions, because the position of a restored session names the restored stream. */
export const STREAM_BACKUP: BackupStage<{ streams: StreamExportParts & StreamRestoreParts }> = {
  name: 'streams',
  order: 50,
  types: [STREAM, STREAM_MESSAGE],
  export: {
    code: 10,
    read: async (step, { streams }) => positionAt(await exportStreams(step, streams)),
  },
  restore: (step, { streams }) => restoreStreams(step, streams),
  async hasTimedData(_, { streams: { catalog, store } }) {
    for (const stream of catalog.list(null)) {
      const status = await store.status(stream).catch(nullIfNotFound)
      if (status?.some(({ messages }) => messages > 0)) return true
    }
    return false
  },
  problemOf: positionProblem,
  beforeSend: clampPositions,
  passOn: (step, { streams }) => withRestoredPositions(step, streams),
  prefix: { setting: 'streamReplay', isUsed: (tenant, { streams }) => streams.catalog.list(tenant).length > 0 },
}
