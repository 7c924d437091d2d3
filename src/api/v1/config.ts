import type { ApiRoute, Schema } from '../index.ts'

export interface ReloadResult {
  node: string
  applied: string[]
  files: string[]
  restartRequired: string[]
  warnings: string[]
}

export interface RunningConfig {
  node: string
  config: object
  sources: Record<string, string>
  yaml: string
  restartRequired: string[]
}

/** The configuration of the node that serves the request. */
export interface NodeConfiguration {
  describe(): RunningConfig
  /**
   * Reloads the node's configuration. If the configuration or a file that it names is invalid, rejects with
   * CONFIG_INVALID and changes nothing.
   */
  reload(): Promise<ReloadResult>
}

const strings = (description: string): Schema => ({ type: 'array', items: { type: 'string' }, description })
const object = (properties: Record<string, Schema>): Schema => ({
  type: 'object',
  properties,
  required: Object.keys(properties),
})
const node: Schema = { type: 'string', description: 'Name of the node.' }
const restartRequired = strings('Keys that had changed at the last reload, but keep their old value until a restart.')

export function configRoutes(configuration: NodeConfiguration): ApiRoute[] {
  return [
    {
      method: 'GET',
      path: '/config',
      role: 'admin',
      tag: 'cluster',
      summary: 'Show the configuration that this node uses, with secrets masked.',
      result: object({
        node,
        config: { type: 'object', additionalProperties: true, description: 'Every key with its value in effect.' },
        sources: {
          type: 'object',
          additionalProperties: { type: 'string' },
          description: 'The source of each value, by dotted key: default, file, env, --set or log-level.',
        },
        yaml: { type: 'string', description: 'The configuration as YAML, with the sources as comments.' },
        restartRequired,
      }),
      handle: () => configuration.describe(),
    },
    {
      method: 'POST',
      path: '/config/reload',
      role: 'admin',
      tag: 'cluster',
      summary: "Reload this node's configuration file. If it is invalid, nothing changes.",
      result: object({
        node,
        applied: strings('Keys whose new value is now in effect.'),
        files: strings('Sections whose certificate, users or ACL files had changed and were loaded.'),
        restartRequired,
        warnings: strings('Settings that are valid but probably not what was meant.'),
      }),
      handle: () => configuration.reload(),
    },
  ]
}
