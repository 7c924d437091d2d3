import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { isAbsolute, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { BrokerError } from '../base/errors.ts'
import { requireReadable } from '../base/io/bounded-read.ts'
import type { PluginContext } from './contract.ts'

/**
 * The methods of each kind of plugin, which are checked when a plugin is loaded. All are required, except those whose
 * name ends in `?`.
 */
const SHAPES = {
  auth: ['authenticate', 'authenticateExtended?', 'mayPublishWill?', 'start?', 'stop?'],
  settings: ['provide'],
  event: ['report', 'stop?'],
  throttle: ['hasResource'],
  balancer: ['redirect'],
  'sub-broker': ['start', 'deliver', 'stop?'],
  'split points': ['splitPoints'],
  'user properties': ['userProperties'],
}

export type PluginKind = keyof typeof SHAPES

/**
 * Loads a plugin module, given as a path relative to `directory` or as a package installed there. Its default export is
 * the plugin, or a factory function that takes a {@link PluginContext}. Throws PLUGIN_FAILED.
 */
export function loadPlugin<Plugin>(
  kind: PluginKind,
  specifier: string,
  directory: string,
  context: PluginContext,
): Promise<Plugin> {
  return adoptPlugin(kind, specifier, context, async () => {
    const path = locate(specifier, directory)
    // Node.js would block on a pipe and read a device without end. It reports a missing module better itself.
    if (existsSync(path)) requireReadable(path, { allowsPipe: false })
    const module = (await import(pathToFileURL(path).href)) as { default?: unknown }
    // CommonJS modules that were compiled from ES modules hold their default export one level deeper.
    const inner = module.default as { __esModule?: boolean; default?: unknown } | undefined
    return inner?.__esModule === true ? inner.default : module.default
  })
}

/** Takes the plugin or factory function that `source` returns, and checks the plugin's shape. Throws PLUGIN_FAILED. */
export async function adoptPlugin<Plugin>(
  kind: PluginKind,
  specifier: string,
  context: PluginContext,
  source: () => unknown,
): Promise<Plugin> {
  const fail = (problem: string, cause?: unknown) =>
    new BrokerError('PLUGIN_FAILED', `Cannot load ${kind} plugin "${specifier}": ${problem}`, { cause })
  // The field keeps the plugin's own lines, which may hold anything, out of support bundles.
  const logger = context.logger.child?.({ loggedBy: specifier }) ?? context.logger
  let exported: unknown
  try {
    exported = await source()
    if (typeof exported === 'function')
      exported = await (exported as (context: PluginContext) => unknown)({ ...context, logger })
  } catch (cause) {
    throw fail(cause instanceof Error ? cause.message.split('\n')[0]! : String(cause), cause)
  }
  if (typeof exported !== 'object' || exported === null) {
    throw fail('its default export must be the plugin or a function that returns it')
  }
  for (const entry of SHAPES[kind]) {
    const name = entry.replace('?', '')
    const member = (exported as Record<string, unknown>)[name]
    if (member === undefined && entry.endsWith('?')) continue
    if (typeof member !== 'function') throw fail(`it has no function "${name}"`)
  }
  return named(exported, specifier) as Plugin
}

/** Uses the module specifier as the plugin's name if the plugin has none. */
function named(plugin: { name?: unknown }, specifier: string): object {
  if (typeof plugin.name === 'string' && plugin.name !== '') return plugin
  if (!Object.isExtensible(plugin)) return Object.create(plugin, { name: { value: specifier } })
  return Object.defineProperty(plugin, 'name', { value: specifier })
}

function locate(specifier: string, directory: string): string {
  if (specifier.startsWith('.') || isAbsolute(specifier)) return resolve(directory, specifier)
  return createRequire(`${resolve(directory)}/`).resolve(specifier)
}
