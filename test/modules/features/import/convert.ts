import { readFileSync } from 'node:fs'
import { basename, dirname, resolve } from 'node:path'
import { inspectConfig } from '../../../../src/config/index.ts'
import { convertBifromq } from '../../../../src/features/import/bifromq.ts'
import { Conversion, type NoteKind } from '../../../../src/features/import/conversion.ts'
import { convertMosquitto } from '../../../../src/features/import/mosquitto/index.ts'

/** `passwd` and `dynamic-security.json` were written by mosquitto 2.0.11's tools. Each password is `NAME-pw`. */
export const FIXTURES = 'test/modules/features/import/fixtures'

export function fixture(name: string): string {
  return readFileSync(`${FIXTURES}/${name}`, 'utf8')
}

/** Returns a conversion that reads only `files`, whose paths are relative to `/old`. */
function inMemory(files: Record<string, string>, hasIpv6 = false): Conversion {
  const texts = new Map(Object.entries(files).map(([name, text]) => [resolve('/old', name), text]))
  const read = (path: string) => {
    if (texts.has(path)) return texts.get(path)!
    throw Object.assign(new Error(), { code: 'ENOENT' })
  }
  const list = (directory: string) =>
    [...texts.keys()].filter((path) => dirname(path) === directory).map((path) => basename(path))
  const interfaces = new Map([
    ['lo', ['127.0.0.1', ...(hasIpv6 ? ['::1'] : [])]],
    ['eth0', ['192.0.2.1', '192.0.2.2', ...(hasIpv6 ? ['fe80::1', '2001:db8::1'] : [])]],
  ])
  return new Conversion(
    { read, list, interfaces, locate: (path) => resolve('/old', path), exists: (path) => texts.has(path) },
    '/new',
  )
}

export function fromMosquitto(text: string, files: Record<string, string> = {}, hasIpv6 = false): Conversion {
  const conversion = inMemory(files, hasIpv6)
  convertMosquitto('mosquitto.conf', text, 'host', conversion)
  return conversion
}

export const DYNAMIC_SECURITY = 'plugin mosquitto_dynamic_security.so\nplugin_opt_config_file dynsec.json\n'

export function fromDynamicSecurity(json: string): Conversion {
  return fromMosquitto(`listener 1883\n${DYNAMIC_SECURITY}`, { 'dynsec.json': json })
}

export function fromBifromq(text: string): Conversion {
  const conversion = inMemory({})
  convertBifromq('standalone.yml', text, conversion)
  return conversion
}

export function notesOf({ notes }: Conversion, kind: NoteKind): string[] {
  return notes.filter((note) => note.kind === kind).map(({ name }) => name)
}

/** Validates the converted configuration. Secret files, which exist only after a real import, are replaced by a value. */
export function problemsOf({ config }: Conversion): string[] {
  const json = JSON.stringify(config).replaceAll(/"(password|token|secret)File":/g, '"$1":')
  const machine = { hostName: 'host', memoryBytes: 2 ** 32, cores: 2 }
  return inspectConfig({ file: null, objects: [JSON.parse(json)], settings: [], environment: {}, machine }).problems
}
