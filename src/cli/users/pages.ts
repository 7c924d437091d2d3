import type { Command } from 'commander'
import { PAGE_DEFAULT } from '../../admin/users/paging.ts'
import { RECORD_LIMITS } from '../../kv/records/limits.ts'
import { integerBetween } from '../common-options.ts'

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

/** Formats a query string, without the parameters that are undefined. */
export function queryOf(parameters: Record<string, string | number | boolean | undefined>): string {
  const given = Object.entries(parameters).filter(([, value]) => value !== undefined)
  return `?${new URLSearchParams(given.map(([name, value]): [string, string] => [name, String(value)]))}`
}

export function pageQuery({ prefix, after, limit }: PageFlags): string {
  return queryOf({ prefix, after, limit })
}

export function formatNext(next: string | null): string {
  return next === null ? '' : `More follow: continue with --after '${next.replaceAll("'", String.raw`'\''`)}'\n`
}
