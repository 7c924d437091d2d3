/** Computes what a reload changes. The `reload` field of each option decides whether its new value is applied. */
import { isDeepStrictEqual } from 'node:util'
import { entryOptions, type MapOption, type OptionSpec, type OptionTable, type Reload } from '../base/options/option.ts'
import { checkRules } from './cross-validation.ts'
import { join, type Path } from './keys.ts'
import type { LoadedConfig } from './loaded-config.ts'
import { type Config, SCHEMA } from './schema.ts'

export interface ReloadPlan {
  /** The configuration in effect after the reload: the running one, with the new values of the reloadable keys. */
  effective: LoadedConfig
  /** The changed keys that the reload applies. An added or removed map entry is listed as one key. */
  applied: string[]
  /** The changed keys that keep their running value until a restart. */
  restartRequired: string[]
  /**
   * The reasons to reject the reload. Even a valid configuration can be rejected, because changes that need a restart
   * are not applied, and the resulting mix may be invalid. For example, a reload may remove the API tokens and move the
   * API to loopback. Only the removal would take effect, leaving the API unprotected on its old address.
   */
  problems: string[]
}

type Values = Record<string, unknown>

export function planReload(running: LoadedConfig, next: LoadedConfig): ReloadPlan {
  const diff = new ConfigDiff()
  const config = diff.table(SCHEMA, running.config, next.config, [], undefined) as Config
  const { applied, restartRequired } = diff
  const kept = new Set(restartRequired)
  const isKept = (key: string) => key.split('.').some((_, i, parts) => kept.has(join(parts.slice(0, i + 1))))
  const origins = new Map([
    ...[...next.origins].filter(([key]) => !isKept(key)),
    ...[...running.origins].filter(([key]) => isKept(key)),
  ])
  const hidden = new Set([...next.hidden, ...running.hidden])
  const problems = checkRules(config).map((problem) => `${problem} (until a restart applies the other changes)`)
  // Refuse to reload a configuration file that has become empty. It is valid, but it may have been truncated by
  // mistake, and applying it would remove all tokens and tenant limits.
  if (usesFile(running) && !usesFile(next)) {
    problems.push(
      'The configuration file sets no keys any more and may be truncated: restart the node if that is intended',
    )
  }
  const { emptyLimits, warnings } = next
  return { effective: { config, origins, hidden, emptyLimits, warnings }, applied, restartRequired, problems }
}

function usesFile({ origins }: LoadedConfig): boolean {
  return [...origins.values()].includes('file')
}

/**
 * Compares the running configuration with the reloaded one, option by option. The methods record which changes apply
 * now and which need a restart, and return the values to use after the reload.
 */
class ConfigDiff {
  readonly applied: string[] = []
  readonly restartRequired: string[] = []

  table(table: OptionTable, before: Values, after: Values, path: Path, inherited: Reload | undefined): Values {
    return mergeKeys(before, after, (name) => {
      const spec = table[name]!
      return this.#option(spec, before[name], after[name], [...path, name], spec.reload ?? inherited)
    })
  }

  #option(spec: OptionSpec, before: unknown, after: unknown, path: Path, reload: Reload | undefined): unknown {
    if (spec.type === 'group') return this.table(spec.options, before as Values, after as Values, path, reload)
    if (spec.type === 'map') return this.#map(spec, before as Values, after as Values, path, reload)
    return this.#value(before, after, path, reload)
  }

  #map(spec: MapOption, before: Values, after: Values, path: Path, reload: Reload | undefined): Values {
    return mergeKeys(before, after, (name) => {
      const [old, now] = [before, after].map((map) => (Object.hasOwn(map, name) ? (map[name] as Values) : undefined))
      const own = [...path, name]
      if (old === undefined || now === undefined || old.type !== now.type) return this.#value(old, now, own, reload)
      return this.table(entryOptions(spec, old.type), old, now, own, reload)
    })
  }

  #value(before: unknown, after: unknown, path: Path, reload: Reload | undefined): unknown {
    if (isDeepStrictEqual(before, after)) return before
    if (reload === 'always' || (reload === 'if-set' && before !== null && after !== null)) {
      this.applied.push(join(path))
      return after
    }
    this.restartRequired.push(join(path))
    return before
  }
}

/**
 * Returns an object with every key that occurs in `before` or `after`. The callback `merge` supplies each key's value,
 * or returns undefined to omit the key.
 */
function mergeKeys(before: Values, after: Values, merge: (name: string) => unknown): Values {
  const names = new Set([...Object.keys(before), ...Object.keys(after)])
  return Object.fromEntries([...names].map((name) => [name, merge(name)]).filter(([, value]) => value !== undefined))
}
