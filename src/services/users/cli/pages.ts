import type { Command } from 'commander'
import { integerBetween } from '../../../cli/common-options.ts'
import { RECORD_LIMITS } from '../../../kv/records/limits.ts'
import { PAGE_DEFAULT } from '../../../mqtt/paging.ts'

export interface PageFlags {
  prefix?: string
  after?: string
  limit: number
}

export function withPaging(command: Command): Command {
  return command
    .option('--limit <n>', 'maximum number of entries', integerBetween(1, RECORD_LIMITS.pageMax), PAGE_DEFAULT)
    .option('--after <cursor>', 'continue after the previous page')
}

export function formatNext(next: string | null): string {
  return next === null ? '' : `More follow: continue with --after '${next.replaceAll("'", String.raw`'\''`)}'\n`
}
