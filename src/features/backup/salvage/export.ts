import { errorMessage } from '../../../base/errors.ts'
import type { ExportPosition } from '../../../inbox/index.ts'
import { toBackupRecord } from '../export.ts'
import type { BackupHeader, BackupRecord } from '../format/index.ts'
import { RecordSequence } from '../format/validation.ts'
import type { ExportParts } from '../stage.ts'
import type { Findings } from './findings.ts'
import { SALVAGED } from './key-spaces.ts'

const SCOPE = { tenant: null, withSecrets: true }

/**
 * Yields the records of all backup stages. A record that a restore would refuse is
 * reported and left out, with its children.
 */
export async function* exportRecords(
  parts: ExportParts,
  header: BackupHeader,
  findings: Findings,
): AsyncGenerator<BackupRecord> {
  const { format, clock } = parts
  const sequence = new RecordSequence(format, header)
  const convert = toBackupRecord(format, clock)
  const records: BackupRecord[] = []
  let isParentLeftOut = false
  const add = (stored: BackupRecord): void => {
    const isChild = format.typeOf(stored).orderProblem !== undefined
    if (isChild && isParentLeftOut) return
    isParentLeftOut = false
    try {
      const record = convert(SALVAGED.reduce((each, { onExport }) => onExport?.(each) ?? each, stored))
      const problem = format.problemOf(record)
      if (problem !== null) throw new Error(`it has ${problem}`)
      sequence.add(record)
      records.push(record)
    } catch (error) {
      isParentLeftOut = !isChild
      findings.add('missing', `${format.describe(stored)}: ${errorMessage(error)}`)
    }
  }
  for (const stage of format.stages.filter((each) => each.export !== undefined)) {
    let position: ExportPosition | null = null
    do {
      try {
        // Only the stages of settings check `isFull`, and those are in memory anyway.
        position = await stage.export!.read({ parts, scope: SCOPE, position, add, isFull: () => false }, parts.features)
      } catch (error) {
        position = null
        findings.add('missing', `the rest of the backup's section "${stage.name}": ${errorMessage(error)}`)
      }
      yield* records.splice(0)
    } while (position !== null)
  }
}
