import { type Static, Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { choice, field, list, object, record } from '../../api/schema.ts'

/** The configuration of the node that serves the request. */
export interface NodeConfiguration {
  describe(): RunningConfig
  /**
   * Reloads the node's configuration. If the configuration or a file that it names is invalid, rejects with
   * CONFIG_INVALID and changes nothing.
   */
  reload(): Promise<ReloadResult>
}

const strings = (description: string) => list(field('string'), description)
const node = field('string', 'Name of the node.')
const restartRequired = strings('Keys that had changed at the last reload, but keep their old value until a restart.')

const RUNNING = object({
  node,
  config: Type.Unsafe<object>({
    type: 'object',
    additionalProperties: true,
    description: 'Every key with its value in effect.',
  }),
  sources: record(field('string'), {
    description: 'The source of each value, by dotted key: default, file, env, --set or log-level.',
  }),
  yaml: field('string', 'The configuration as YAML, with the sources as comments.'),
  restartRequired,
})
const RELOADED = object({
  node,
  applied: strings('Keys whose new value is now in effect.'),
  files: strings('Sections whose certificate, users or ACL files had changed and were loaded.'),
  restartRequired,
  warnings: strings('Settings that are valid but probably not what was meant.'),
})
const APPLIED = object({
  subjects: field('integer', 'The number of streams, tenants and so on that change.'),
  changes: strings('The first 100 values, each with what was in force and what the files have.'),
})

const EXPORTED = object({
  yaml: field(
    'string',
    'A configuration file with the tenant settings, user roles, message rules, streams, groups and connectors.',
  ),
  variables: strings('The environment variables that stand for secrets in it.'),
  warnings: strings('What the file cannot express.'),
})

export type ExportedConfig = Static<typeof EXPORTED>
export type ApplyResult = Static<typeof APPLIED>
export type RunningConfig = Static<typeof RUNNING>
export type ReloadResult = Static<typeof RELOADED>

export function configRoutes(
  configuration: NodeConfiguration,
  applyAgreed: (dryRun: boolean) => Promise<ApplyResult>,
  exportConfig: (tenant: string | undefined) => Promise<ExportedConfig>,
) {
  return [
    route('GET /config', {
      role: 'admin',
      tag: 'cluster',
      summary: 'Show the configuration that this node uses, with secrets masked.',
      result: RUNNING,
      handle: () => configuration.describe(),
    }),
    route('GET /config/export', {
      role: 'admin',
      tag: 'cluster',
      summary:
        'Export the definitions that the cluster stores as a configuration file, with references in place of secrets.',
      query: { tenant: field('string', 'Export only this tenant, and the settings for all tenants.') },
      result: EXPORTED,
      handle: ({ query }) => exportConfig(query.tenant),
    }),
    route('POST /config/apply', {
      role: 'admin',
      tag: 'cluster',
      summary: "Apply the values that all nodes' files have, but that are not in force. This can delete data.",
      query: { dryRun: choice(['true', 'false'], { type: 'string', description: 'Only list the changes.' }) },
      result: APPLIED,
      handle: ({ query }) => applyAgreed(query.dryRun === 'true'),
    }),
    route('POST /config/reload', {
      role: 'admin',
      tag: 'cluster',
      summary: "Reload this node's configuration file. If it is invalid, nothing changes.",
      result: RELOADED,
      handle: () => configuration.reload(),
    }),
  ]
}
