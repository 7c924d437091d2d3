import { type Conversion, invalidSource } from '../conversion.ts'
import { type Directive, type Section, wordsOf } from './directives.ts'

/** The plugins that come with mosquitto, by the end of their file name. */
const BUNDLED = ['password_file', 'acl_file', 'dynamic_security', 'persist_sqlite', 'sparkplug_aware'] as const

export interface Plugin {
  /** The line that loads it. */
  start: Directive
  kind: (typeof BUNDLED)[number] | 'unknown'
  /** Its `plugin_opt_` lines, by the name of the option. */
  options: Map<string, Directive>
}

/** The plugins of a mosquitto configuration, and the sections that use them. */
export class Plugins {
  readonly #all: Plugin[] = []
  readonly #named = new Map<string, Plugin>()
  readonly #used = new Map<Section, Plugin[]>()
  /** The plugin that the next option belongs to. */
  #current: Plugin | undefined

  /**
   * Reads a line that loads, configures or uses a plugin. Returns false for any other line.
   * @param scopes the section to which each of these directives applies a plugin at this place in the file
   */
  read(directive: Directive, scopes: Record<'plugin' | 'global_plugin' | 'plugin_use', Section>): boolean {
    const { name } = directive
    const option = /^(?:plugin|auth)_opt_(.+)$/.exec(name)?.[1]
    if (option !== undefined) this.#current?.options.set(option, directive)
    else if (name === 'plugin_load') {
      const [label, path] = wordsOf(directive)
      if (path === undefined) throw invalidSource(directive, 'expected a name and a path')
      if (this.#named.has(label!)) throw invalidSource(directive, 'another plugin has this name')
      this.#named.set(label!, this.#load(directive))
    } else if (name === 'plugin' || name === 'global_plugin' || name === 'plugin_use') {
      this.#current = name === 'plugin_use' ? this.#named.get(wordsOf(directive)[0]!) : this.#load(directive)
      if (this.#current === undefined) throw invalidSource(directive, 'no earlier plugin_load line has this name')
      this.#used.getOrInsert(scopes[name], []).push(this.#current)
      directive.handled = true
    } else return false
    return true
  }

  /** Returns the plugins of a section, in the order in which mosquitto consults them. */
  of(section: Section): readonly Plugin[] {
    return this.#used.get(section) ?? []
  }

  /** Converts or reports the plugins that decide no login and no permission. */
  convertOthers(conversion: Conversion): void {
    const used = new Set([...this.#used.values()].flat())
    for (const plugin of this.#all) {
      if (plugin.kind === 'persist_sqlite') {
        const text = "the plugin's sessions and retained messages are not converted; only those of mosquitto.db are"
        conversion.note('unconverted', plugin.start, text)
      } else if (!used.has(plugin)) conversion.note('unneeded', plugin.start, 'no listener uses this plugin')
      else if (plugin.kind === 'sparkplug_aware') conversion.set('tenants.default.sparkplugAware', true)
      else continue
      for (const option of plugin.options.values()) option.handled = true
    }
  }

  #load(start: Directive): Plugin {
    const stem = start.value
      .toLowerCase()
      .replaceAll('-', '_')
      .replace(/\.\w+$/, '')
    // Without mosquitto's prefix, a name such as acl_file could be that of any plugin.
    const kind = BUNDLED.find((each) => stem.endsWith(each === 'dynamic_security' ? each : `mosquitto_${each}`))
    start.handled = true
    this.#current = { start, kind: kind ?? 'unknown', options: new Map() }
    this.#all.push(this.#current)
    return this.#current
  }
}

/** Returns the line with the file that a plugin for logins or permissions reads. */
export function fileOptionOf({ start, kind, options }: Plugin): Directive {
  const name = kind === 'dynamic_security' ? 'config_file' : kind
  const directive = options.get(name)
  if (directive === undefined) throw invalidSource(start, `plugin_opt_${name} is missing`)
  directive.handled = true
  return directive
}
