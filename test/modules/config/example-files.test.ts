/** Checks that the short examples in conf/ load to the same configuration as the released files, which listed every key. */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, test } from 'vitest'
import { exampleFile, type LoadedConfig, loadConfig } from '../../../src/config/index.ts'
import { defaultSettings } from '../../../src/tenant/index.ts'
import { isInHistory } from '../../compat/release.ts'

/** Release 0.6.0, the last one whose files listed every key. */
const RELEASE = 'b25156fe'

/** The values that the released files set. Both name the tenant `default`, without a setting. */
const RELEASED_VALUES = {
  standalone: { tenants: { default: {} } },
  cluster: {
    cluster: { host: '0.0.0.0', seeds: ['node-1:7946', 'node-2:7946', 'node-3:7946'], expect: 3 },
    tenants: { default: {} },
  },
}

const SECRET = { FLOCKMQ_CLUSTER_SECRET: 'secret' }
const ENVIRONMENTS: Record<string, string>[] = [
  SECRET,
  // The comments of the files show the reference ${NAME}.
  { ...SECRET, NAME: 'unused' },
  {
    ...SECRET,
    FLOCKMQ_CLUSTER_SEEDS: 'alpha:7946',
    FLOCKMQ_API_PORT: '9091',
    FLOCKMQ_MQTT_LISTENERS_TCP_PORT: '2883',
    FLOCKMQ_MQTT_LISTENERS_WS_PORT: '9083',
    FLOCKMQ_TENANTS_DEFAULT_MAXIMUM_QOS: '1',
    FLOCKMQ_DEFAULT_DATA: '/var/lib/flockmq',
  },
]

const directory = mkdtempSync(join(tmpdir(), 'flockmq-examples-'))
afterAll(() => rmSync(directory, { recursive: true }))

function load(yaml: string, environment: Record<string, string>): LoadedConfig {
  const file = join(directory, 'flockmq.yml')
  writeFileSync(file, yaml)
  const machine = { hostName: 'box', memoryBytes: 4_000_000_000, cores: 4 }
  return loadConfig({ file, settings: [], environment, machine })
}

describe.each(['standalone', 'cluster'] as const)('conf/%s.yml', (name) => {
  const example = readFileSync(`conf/${name}.yml`, 'utf8')

  /** Compares the values, their origins and the warnings. */
  function expectSameEffect(yaml: string): void {
    for (const environment of ENVIRONMENTS) expect(load(example, environment)).toEqual(load(yaml, environment))
  }

  test('sets the released values and no others', () => {
    expectSameEffect(JSON.stringify(RELEASED_VALUES[name]))
  })

  test.skipIf(!isInHistory(RELEASE))('has the same effect as the released file', () => {
    expectSameEffect(execFileSync('git', ['show', `${RELEASE}:conf/${name}.yml`], { encoding: 'utf8' }))
  })

  test('has the same effect as the output of `config example`', () => {
    expectSameEffect(exampleFile(name))
  })

  test('shows the default of each commented key', () => {
    const uncommented = load(example.replaceAll(/^(\s*)#(\w+:)/gm, '$1$2'), SECRET).config
    const { maximumQos, retainEnabled } = defaultSettings()
    const tenants = { default: { maximumQos, retainEnabled } }
    expect(uncommented).toEqual({ ...load(example, SECRET).config, tenants })
  })
})
