import { join } from 'node:path'
import { CONNECTORS_MAX } from '../../../connectors/definition.ts'
import { type Conversion, invalidSource, uniqueName } from '../conversion.ts'
import { convertAccess } from './access.ts'
import { type Bridge, convertBridge } from './bridges.ts'
import { type Directive, flagOf, integerOf, readDirectives, Section, wordsOf } from './directives.ts'
import { convertLimits } from './limits.ts'
import { convertListener, type Listener } from './listeners.ts'
import { Plugins } from './plugins.ts'
import { reportUnconverted } from './unconverted-directives.ts'

const LISTENERS_MAX = 256

/** The mosquitto directives that configure a listener. Each belongs to the preceding `listener` line. */
const OF_LISTENER =
  /^(bind_interface|ca(file|path)|certfile|ciphers(_tls1\.3)?|crlfile|enable_proxy_protocol|keyfile|listener_allow_anonymous|max_(connections|qos|topic_alias)|mount_point|protocol|proxy_protocol_\w+|psk_hint|require_certificate|socket_domain|tls_(engine|version)|use_\w+|websockets_origin)$/
/**
 * The mosquitto directives for authentication and access control. If `per_listener_settings` is true, each belongs to
 * the preceding `listener` line.
 */
const OF_POLICY = /^(acl_file|allow_anonymous|password_file|plugin)$/
/** The mosquitto directives that configure a bridge. Each belongs to the preceding `connection` line. */
const OF_BRIDGE =
  /^(address|bridge_\w+|cleansession|keepalive_interval|local_clientid|notification\w+|remote_\w+|restart_timeout|start_type|topic)$/

interface Sections {
  global: Section
  /**
   * The settings of mosquitto's default listener. In `mosquitto.conf`, these are the listener settings that appear
   * before the first `listener` line.
   */
  defaultListener: Section
  listeners: { start: Directive; section: Section }[]
  bridges: Bridge[]
  plugins: Plugins
  perListener: boolean
}

/**
 * Converts `mosquitto.conf`, whose content is `text`, and the files that it names. Missing directives have the defaults
 * of mosquitto 2.0. Throws CONFIG_INVALID if a file is unreadable or invalid.
 */
export function convertMosquitto(file: string, text: string, hostName: string, conversion: Conversion): void {
  const directives = readDirectives(file, text, conversion)
  const sections = splitSections(directives)
  const { global, plugins, perListener } = sections
  const { listeners, localOnly } = convertListeners(file, sections, conversion)
  convertAccess(listeners, { global, plugins, perListener, localOnly }, conversion)
  for (const { name, config, ipv6 } of listeners) {
    if (ipv6) conversion.set(`mqtt.listeners.${name}-ipv6`, { ...config, ...ipv6 })
  }
  convertLimits(global, listeners, conversion)
  plugins.convertOthers(conversion)
  const names = new Set<string>()
  for (const bridge of sections.bridges) {
    const name = uniqueName(
      wordsOf(bridge.start)[0]!
        .replaceAll(/[^\w-]|^_/g, '-')
        .slice(0, 56),
      names,
    )
    convertBridge(bridge, name, hostName, conversion)
  }
  findDatabase(global, conversion)
  reportUnconverted(directives, conversion)
}

function splitSections(directives: readonly Directive[]): Sections {
  const global = new Section()
  const sections: Sections = {
    global,
    defaultListener: new Section(),
    listeners: [],
    bridges: [],
    plugins: new Plugins(),
    perListener: false,
  }
  let policy: string | null = null
  for (const directive of directives) {
    const { name } = directive
    if (OF_POLICY.test(name)) policy ??= name
    const listener = sections.listeners.at(-1)?.section ?? sections.defaultListener
    const scopes = { plugin: sections.perListener ? listener : global, global_plugin: global, plugin_use: listener }
    if (sections.plugins.read(directive, scopes)) continue
    if (name === 'listener' || name === 'connection') {
      const [list, max] = name === 'listener' ? [sections.listeners, LISTENERS_MAX] : [sections.bridges, CONNECTORS_MAX]
      if (list.length === max) throw invalidSource(directive, `FlockMQ supports at most ${max}`)
      list.push({ start: directive, section: new Section() })
      directive.handled = true
    } else if (name === 'per_listener_settings') {
      const before = sections.perListener
      sections.perListener = flagOf(directive)
      directive.handled = true
      if (policy && sections.perListener !== before) throw invalidSource(directive, `it must come before ${policy}`)
    } else if (OF_BRIDGE.test(name)) {
      const bridge = sections.bridges.at(-1)
      if (bridge === undefined)
        throw invalidSource(directive, 'it must follow a connection line; is this mosquitto.conf?')
      bridge.section.add(directive)
    } else if (OF_LISTENER.test(name) || (sections.perListener && OF_POLICY.test(name))) listener.add(directive)
    else global.add(directive)
  }
  return sections
}

function convertListeners(
  file: string,
  { global, defaultListener, listeners: declared }: Sections,
  conversion: Conversion,
): { listeners: Listener[]; localOnly: boolean } {
  const found: Parameters<typeof convertListener>[0][] = declared.map(({ start, section }) => {
    const [, host] = wordsOf(start)
    return {
      subject: start,
      section,
      port: integerOf(start, [0, 65_535]),
      host: host?.startsWith('#') ? undefined : host,
    }
  })
  const [port, address] = [global.take('port'), global.take('bind_address')]
  const localOnly = found.length === 0 && !port && !address
  if (port || address || localOnly) {
    const subject = port ?? address ?? { where: file, name: 'default listener' }
    const host = localOnly ? 'localhost' : address && wordsOf(address)[0]
    found.unshift({ subject, section: defaultListener, port: port ? integerOf(port, [1, 65_535]) : 1883, host })
    if (localOnly)
      conversion.note('changed', subject, 'there is no listener, so only this machine can connect, as in mosquitto 2')
  }
  const names = new Set<string>()
  const listeners = found.map((each) => convertListener(each, (type) => uniqueName(type, names), conversion))
  for (const { name, config } of listeners) conversion.set(`mqtt.listeners.${name}`, config)
  for (const name of ['tcp', 'ws']) if (!names.has(name)) conversion.set(`mqtt.listeners.${name}.enabled`, false)
  return { listeners, localOnly }
}

function findDatabase(global: Section, conversion: Conversion): void {
  const [location, name] = [global.take('persistence_location'), global.take('persistence_file')]
  const disabled = global.takeIf('persistence', false)
  if (disabled)
    conversion.note('changed', disabled, 'FlockMQ stores its data; set store.engine to memory to avoid that')
  const enabled = global.takeIf('persistence', true)
  if (enabled === undefined) return
  const path = conversion.source.locate(join(location?.value ?? '', name?.value ?? 'mosquitto.db'))
  if (conversion.source.exists(path)) conversion.database = path
  else {
    const text = `"${path}" does not exist, so no sessions or retained messages are converted; stop mosquitto to write it`
    conversion.note('unconverted', enabled, text)
  }
}
