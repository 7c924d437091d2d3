/** The `config` commands that call a running node. */

import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../cli/api-client.ts'
import { type ShowFlags, show } from '../../../cli/output.ts'
import { printWarnings } from './check.ts'

type ReloadResult = Result<'POST /config/reload'>

export async function configReload(flags: ShowFlags): Promise<number> {
  const result = await apiRequest(flags, 'POST /config/reload', {
    to: 'reload the configuration',
    tokenHint: 'if you replaced it in the configuration, pass the previous one with --token-file',
  })
  if (!flags.json) printWarnings(result.warnings)
  return show(flags, result, formatReload)
}

export async function configApply(flags: ShowFlags & { dryRun?: boolean }): Promise<number> {
  const query = flags.dryRun ? ({ dryRun: 'true' } as const) : {}
  const result = await apiRequest(flags, 'POST /config/apply', { query, to: 'apply the configuration' })
  return show(flags, result, ({ subjects, changes }) => {
    if (subjects === 0) return 'Nothing to apply: every value on which all files agree is in force\n'
    const outcome = flags.dryRun
      ? 'Dry run: nothing was changed. Without --dry-run, the values of the files apply'
      : 'The nodes now apply the values of the files: check the result with `flockmq status`'
    return [...changes, outcome].map((line) => `${line}\n`).join('')
  })
}

export async function printRunningConfig(flags: ShowFlags): Promise<number> {
  const { yaml, ...running } = await apiRequest(flags, 'GET /config', { to: 'read the configuration' })
  const pending = running.restartRequired.map((key) => `# Changed, but needs a restart: ${key}\n`)
  return show(flags, running, () => `# In effect on node ${running.node}\n${pending.join('')}${yaml}`)
}

function formatReload({ node, applied, files, restartRequired }: ReloadResult): string {
  const lines = [
    ...applied.map((key) => `applied        ${key}\n`),
    ...files.map((key) => `loaded files   ${key}\n`),
    ...restartRequired.map((key) => `needs restart  ${key}\n`),
  ]
  return `Reloaded the configuration of node ${node}${lines.length === 0 ? ': nothing has changed' : ''}.\n${lines.join('')}`
}
