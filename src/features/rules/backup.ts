import { BrokerError } from '../../base/errors.ts'
import { parseRules } from '../../rules/compile.ts'
import { sectionStage } from '../backup/stages/section.ts'
import { checkSize, clusterLimit } from './lists.ts'
import { LIST_NAME, RULES_SECTION, readableRules } from './records.ts'

/** Throws if a stored list is damaged, too large, or has a rule that this version cannot compile. */
export function checkList({ value }: { value: Uint8Array }): void {
  checkSize(value)
  parseRules(readableRules(value))
}

/** One record holds a tenant's whole list, so a restore keeps the order. The rules of a file stay with that file. */
export const RULES_BACKUP = sectionStage({
  section: RULES_SECTION,
  type: 'rules',
  label: 'message rule lists',
  field: 13,
  code: 11,
  limits: (state) => [clusterLimit(state, RULES_SECTION)],
  check: (record) => {
    if (record.name !== LIST_NAME) throw new BrokerError('INVALID_ARGUMENT', `its name must be "${LIST_NAME}"`)
    checkList(record)
  },
})
