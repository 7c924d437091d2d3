/** A planted one-line bug in `src`, and the conformance test that must catch it. */
export interface Mutation {
  /** Path relative to `src`. */
  file: string
  /** The whole original line without indentation. It must occur exactly once in the file. */
  before: string
  after: string
  /** Title of the test, without its tags. */
  caughtBy: string
}

const CODEC: readonly Mutation[] = [
  {
    file: 'mqtt/codec/utf8.ts',
    before: 'if (byte === 0) return UTF8_INVALID',
    after: 'if (byte === -1) return UTF8_INVALID',
    caughtBy: 'U+0000 in any string ends the connection',
  },
  {
    file: 'mqtt/codec/utf8.ts',
    before: 'if (second > (lead === 0xed ? 0x9f : lead === 0xf4 ? 0x8f : 0xbf)) return false',
    after: 'if (second > (lead === 0xf4 ? 0x8f : 0xbf)) return false',
    caughtBy: 'ill-formed UTF-8 in any string ends the connection',
  },
  {
    file: 'mqtt/codec/varint.ts',
    before: 'if (byte < 0x80) return byte === 0 && i > start ? -1 : value',
    after: 'if (byte < 0x80) return value',
    caughtBy: 'a variable byte integer that is longer than needed is malformed',
  },
  {
    file: 'mqtt/codec/publish.ts',
    before: 'if (qos === 3) return REASON.MALFORMED_PACKET',
    after: 'if (qos > 3) return REASON.MALFORMED_PACKET',
    caughtBy: 'QoS 3 ends the connection',
  },
  {
    file: 'mqtt/codec/publish.ts',
    before: 'if (dup && qos === 0) return REASON.MALFORMED_PACKET',
    after: 'if (dup && qos > 2) return REASON.MALFORMED_PACKET',
    caughtBy: 'DUP with QoS 0 ends the connection',
  },
  {
    file: 'mqtt/codec/publish.ts',
    before: 'if (packetId === 0) return REASON.PROTOCOL_ERROR',
    after: 'if (packetId < 0) return REASON.PROTOCOL_ERROR',
    caughtBy: 'packet identifier 0 ends the connection',
  },
  {
    file: 'mqtt/codec/publish.ts',
    before: 'if (byte === HASH || byte === PLUS || byte === 0) return REASON.MALFORMED_PACKET',
    after: 'if (byte === HASH || byte === 0) return REASON.MALFORMED_PACKET',
    caughtBy: 'a wildcard in a topic name is malformed',
  },
  {
    file: 'mqtt/codec/ack.ts',
    before: 'return flags === 2 || (version === 3 && flags === 10)',
    after: 'return flags === 2 || flags === 10',
    caughtBy: 'PUBREL with other flags than 0010 ends the connection',
  },
  {
    file: 'mqtt/codec/decode-connect.ts',
    before: "if (reader.left > 0) reader.malformed('bytes follow the last field')",
    after: "if (reader.left > 3) reader.malformed('bytes follow the last field')",
    caughtBy: 'a CONNECT that is not well formed closes the connection',
  },
  {
    file: 'mqtt/codec/decode-connect.ts',
    before: "if (willQos === WILL_QOS) reader.malformed('will QoS is 3') // [MQTT-3.1.2-12]",
    after: "if (willQos > WILL_QOS) reader.malformed('will QoS is 3') // [MQTT-3.1.2-12]",
    caughtBy: 'a will QoS of 3 is malformed',
  },
  {
    file: 'mqtt/codec/decode-subscribe.ts',
    before:
      "if (noLocal && isShared(filter)) reader.fail(REASON.PROTOCOL_ERROR, 'a shared subscription sets No Local') // [MQTT-3.8.3-4]",
    after:
      "if (noLocal && filter === '') reader.fail(REASON.PROTOCOL_ERROR, 'a shared subscription sets No Local') // [MQTT-3.8.3-4]",
    caughtBy: 'no local on a shared subscription ends the connection with 0x82',
  },
  {
    file: 'mqtt/codec/decode-subscribe.ts',
    before:
      "if (reader.left === 0) reader.fail(REASON.PROTOCOL_ERROR, 'the packet must contain at least one topic filter')",
    after:
      "if (reader.left < 0) reader.fail(REASON.PROTOCOL_ERROR, 'the packet must contain at least one topic filter')",
    caughtBy: 'a SUBSCRIBE without a filter ends the connection',
  },
  {
    file: 'mqtt/codec/encode.ts',
    before: 'if (full.length <= packetBytesMax) return full',
    after: 'if (full.length <= packetBytesMax + 20) return full',
    caughtBy: 'CONNACK omits its reason string to fit the maximum packet size',
  },
  {
    file: 'mqtt/codec/frame.ts',
    before: 'if (end - start > this.#packetBytesMax) return this.#fail(FRAME_TOO_LARGE, chunk[start]!, end - start)',
    after: 'if (end - start > this.#packetBytesMax + 1) return this.#fail(FRAME_TOO_LARGE, chunk[start]!, end - start)',
    caughtBy: 'a packet over the announced size ends the connection with 0x95',
  },
  {
    file: 'domain/topic.ts',
    before: 'if (i < last && (code === HASH || filter.charCodeAt(i + 1) !== SLASH)) return false',
    after: 'if (i < last && filter.charCodeAt(i + 1) !== SLASH) return false',
    caughtBy: '# must be the last level and occupy all of it',
  },
]

const SESSION: readonly Mutation[] = [
  {
    file: 'mqtt/session/session.ts',
    before: "if (this.state !== 'new') return this.#end(REASON.PROTOCOL_ERROR, 'CONNECT was sent twice')",
    after: "if (this.state === 'open') return",
    caughtBy: 'a second CONNECT ends the connection',
  },
  {
    file: 'mqtt/session/session.ts',
    before: 'this.#discardWill = packet.reasonCode === REASON.SUCCESS',
    after: 'this.#discardWill = true',
    caughtBy: 'DISCONNECT with 0x04 or an error keeps the will',
  },
  {
    file: 'mqtt/session/session.ts',
    before: 'if ((this.connect!.properties.sessionExpiryInterval ?? 0) === 0 && expiry !== 0) {',
    after: 'if ((this.connect!.properties.sessionExpiryInterval ?? 0) < 0 && expiry !== 0) {',
    caughtBy: 'a session without expiry cannot be given one by DISCONNECT: 0x82',
  },
  {
    file: 'mqtt/session/subscriptions.ts',
    before:
      'return retainHandling === 0 || (retainHandling === 1 && fresh) // Retain Handling [MQTT-3.3.1-9] to [MQTT-3.3.1-11]',
    after: 'return retainHandling < 2',
    caughtBy: 'retain handling 1 sends retained messages only to a new subscription',
  },
  {
    file: 'mqtt/session/session.ts',
    before: 'return known ? REASON.SUCCESS : REASON.NO_SUBSCRIPTION_EXISTED',
    after: 'return REASON.SUCCESS',
    caughtBy: 'UNSUBSCRIBE is answered with its identifier, also where nothing is deleted',
  },
  {
    file: 'mqtt/session/session.ts',
    before: 'if (method === undefined || packet.properties.authenticationMethod !== method) {',
    after: 'if (method === undefined) {',
    caughtBy: 'AUTH with another method than CONNECT ends the exchange',
  },
  {
    file: 'mqtt/session/negotiate.ts',
    before: 'return keepAliveSeconds === 0 ? Number.POSITIVE_INFINITY : keepAliveSeconds * 1500',
    after: 'return keepAliveSeconds === 0 ? Number.POSITIVE_INFINITY : keepAliveSeconds * 1000',
    caughtBy: 'silence of one and a half keep-alives ends the connection',
  },
  {
    file: 'mqtt/session/negotiate.ts',
    before:
      "if (connect.clientId === '' && (connect.version === 3 || (connect.version === 4 && !connect.cleanStart))) {",
    after: "if (connect.clientId === '' && connect.version === 3) {",
    caughtBy: 'an empty client id with clean session 0 is refused with 0x02',
  },
  {
    file: 'mqtt/session/negotiate.ts',
    before: 'if (agreement.assigned) properties.assignedClientIdentifier = agreement.clientId',
    after: 'if (!agreement.cleanStart) properties.assignedClientIdentifier = agreement.clientId',
    caughtBy: 'an empty client id is replaced by a unique one, which MQTT 5.0 gets in CONNACK',
  },
  {
    file: 'mqtt/session/negotiate.ts',
    before: 'if (will.retain && !settings.retainEnabled) {',
    after: 'if (will.retain && will.qos > 2) {',
    caughtBy: 'where retain is not available, a will with retain is refused with 0x9A',
  },
  {
    file: 'mqtt/session/negotiate.ts',
    before: 'return connect.cleanStart ? 0 : settings.sessionExpirySecondsMax',
    after: 'return settings.sessionExpirySecondsMax',
    caughtBy: 'a clean session of 3.1.1 leaves nothing behind',
  },
  {
    file: 'mqtt/session/topic-alias.ts',
    before: 'if (alias > this.#max) return false',
    after: 'if (alias > this.#max + 1) return false',
    caughtBy: 'a topic alias over the announced maximum ends the connection with 0x94',
  },
]

const OUTBOUND: readonly Mutation[] = [
  {
    file: 'mqtt/session/outbound.ts',
    before: 'if (qos > 0 && (this.room <= 0 || this.#isFull(publication.payloadBytes))) {',
    after: 'if (qos > 0 && this.#isFull(publication.payloadBytes)) {',
    caughtBy: 'the broker keeps to the receive maximum of the client',
  },
  {
    file: 'mqtt/session/outbound.ts',
    before: 'this.#ids.set(id, AWAITS_PUBCOMP)',
    after: 'this.#ids.set(id, AWAITS_PUBREC)',
    caughtBy: 'a QoS 2 message counts until PUBCOMP, or a PUBREC that refuses it',
  },
  {
    file: 'mqtt/session/outbound.ts',
    before: "if (size > options.clientPacketBytesMax) return options.dropped(1, 'too-large', publication.topic, qos)",
    after:
      "if (size > options.clientPacketBytesMax + 100) return options.dropped(1, 'too-large', publication.topic, qos)",
    caughtBy: 'a message that is too large for a client is dropped, not truncated',
  },
  {
    file: 'mqtt/session/outbound.ts',
    before: 'const retain = publication.retain && target.retainAsPublished',
    after: 'const retain = publication.retain',
    caughtBy: 'a live message has RETAIN 0, however it was published',
  },
  {
    file: 'mqtt/session/outbound.ts',
    before: 'const qos = Math.min(publication.qos, target.qos) as QoS',
    after: 'const qos = publication.qos',
    caughtBy: 'a message comes with the lower of its QoS and the granted one',
  },
  {
    file: 'mqtt/session/outbound.ts',
    before: 'out.dup = dup',
    after: 'out.dup = false',
    caughtBy: 'unacknowledged messages are resent after a reconnect, with their identifier and DUP',
  },
  {
    file: 'mqtt/session/outbound.ts',
    before: 'entry.state = AWAITS_PUBCOMP',
    after: 'entry.state = AWAITS_PUBREC',
    caughtBy: 'a QoS 2 message counts until PUBCOMP, or a PUBREC that refuses it',
  },
  {
    file: 'mqtt/session/topic-alias.ts',
    before: 'if (this.#aliases.size >= this.#max || this.#memory.budget.isShort) return 0',
    after: 'if (this.#aliases.size > this.#max || this.#memory.budget.isShort) return 0',
    caughtBy: 'aliases towards the client stay within its maximum',
  },
]

const INBOUND: readonly Mutation[] = [
  {
    file: 'mqtt/inbound/publish-acks.ts',
    before: 'if (!heavy && (inFlight < this.#countMax || this.#recorded.has(view.packetId))) return false',
    after: 'if (!heavy && (inFlight <= this.#countMax || this.#recorded.has(view.packetId))) return false',
    caughtBy: 'more publishes than the receive maximum end the connection with 0x93',
  },
  {
    file: 'mqtt/inbound/publish-acks.ts',
    before: 'this.#received.add(packetId)',
    after: 'this.#received.delete(packetId)',
    caughtBy: 'a QoS 2 PUBLISH repeated before PUBREL is acknowledged again and delivered once',
  },
  {
    file: 'mqtt/inbound/topic-resolver.ts',
    before: 'if (view.qos > settings.maximumQos) {',
    after: 'if (view.qos > settings.maximumQos + 1) {',
    caughtBy: 'a PUBLISH over the announced QoS ends the connection with 0x9B',
  },
  {
    file: 'mqtt/inbound/publish-acks.ts',
    before: 'const known = this.#received.delete(packetId)',
    after: 'const known = this.#received.delete(packetId) || true',
    caughtBy: 'acks of unknown identifiers: PUBREL is answered by PUBCOMP and PUBREC by PUBREL, with 0x92',
  },
  {
    file: 'mqtt/session/ack-order.ts',
    before: 'if (this.#first === this.#end) return this.#write(type, packetId, reasonCode)',
    after: 'return this.#write(type, packetId, reasonCode)',
    caughtBy: 'messages of a publisher arrive, and are acknowledged, in their order',
  },
  {
    file: 'inbox/sessions/store/qos2.ts',
    before: 'if (known?.refused === null && isSame)',
    after: 'if (known?.refused === null && !isSame)',
    caughtBy: 'a QoS 2 PUBLISH repeated after a reconnect is delivered once, and its PUBREL succeeds',
  },
]

const RETAINED: readonly Mutation[] = [
  {
    file: 'mqtt/outbound/retained-stream.ts',
    before: 'const qos = Math.min(message.qos, scan.options.qos) as QoS',
    after: 'const qos = message.qos',
    caughtBy: 'a retained message comes with the lower of its QoS and the granted one',
  },
  {
    file: 'mqtt/outbound/retained-stream.ts',
    before: 'if (!outbound.sendMessage(message, qos, true, ids)) return false // [MQTT-3.3.1-8]: RETAIN is set',
    after: 'if (!outbound.sendMessage(message, qos, false, ids)) return false',
    caughtBy: 'the last retained message of each topic goes to new subscriptions, with RETAIN',
  },
  {
    file: 'retain/store/matcher.ts',
    before:
      'if (key[at] === DOLLAR && levels[0] === (levels.length === 0 ? undefined : PLUS)) return this.#skipDollar()',
    after: 'if (key[at] === DOLLAR && levels.length === 0) return this.#skipDollar()',
    caughtBy: 'retained messages of $ topics are not matched by a leading wildcard',
  },
  {
    file: 'retain/store-client.ts',
    before: 'const slot = payload.length === 0 ? null : messageSlot(message)',
    after: 'const slot = payload.length < 0 ? null : messageSlot(message)',
    caughtBy: 'an empty retained message is passed on, clears its topic, and is not kept',
  },
  {
    file: 'mqtt/routing/dispatcher.ts',
    before: 'if (publication.retain && mayRetain) this.#retain(tenant, publication, completion)',
    after: 'if (publication.retain && publication.qos > 0) this.#retain(tenant, publication, completion)',
    caughtBy: 'a retained message of QoS 0 replaces the one before',
  },
]

const ROUTING: readonly Mutation[] = [
  {
    file: 'mqtt/routing/clean/local-targets.ts',
    before: 'target.qos = Math.max(target.qos, options.qos)',
    after: 'target.qos = options.qos',
    caughtBy: 'overlapping subscriptions give one copy with the highest QoS',
  },
  {
    file: 'mqtt/routing/clean/local-targets.ts',
    before: 'else target.subscriptionIds.push(options.subscriptionId)',
    after: 'else target.subscriptionIds = [options.subscriptionId]',
    caughtBy: 'the one copy carries the identifiers of all its subscriptions',
  },
  {
    file: 'mqtt/routing/clean/local-targets.ts',
    before: 'if (target.noLocal && target.subscriber.clientId === publication.publisher) {',
    after: "if (target.noLocal && target.subscriber.clientId === '') {",
    caughtBy: 'a client gets its own message only through subscriptions without No Local',
  },
  {
    file: 'mqtt/routing/sessions/session-receiver.ts',
    before: 'retain: publication.retain && retainAsPublished,',
    after: 'retain: retainAsPublished,',
    caughtBy: 'retain as published also applies to queued messages',
  },
  {
    file: 'dist/match/trie.ts',
    before: 'const reserved = topic.charCodeAt(0) === DOLLAR',
    after: 'const reserved = topic.charCodeAt(1) === DOLLAR',
    caughtBy: 'a leading wildcard does not match topics that begin with $',
  },
  {
    file: 'mqtt/routing/groups/shared-selection.ts',
    before: 'group.next = (chosen + 1) % members.length',
    after: 'group.next = chosen % members.length',
    caughtBy: 'members without a backlog take turns',
  },
  {
    file: 'inbox/groups/store/group-entries.ts',
    before: 'entry.qos = Math.min(entry.qos, options.qos) as QoS',
    after: 'entry.qos = options.qos',
    caughtBy: 'a member gets no more than the QoS that it was granted',
  },
]

const WILLS_AND_EXPIRY: readonly Mutation[] = [
  {
    file: 'inbox/wills/store/will.ts',
    before: "return cleanStart || delaySeconds === 0 || expirySeconds === 0 ? 'fire' : 'discard'",
    after: "return delaySeconds === 0 || expirySeconds === 0 ? 'fire' : 'discard'",
    caughtBy: 'at takeover the will is sent, unless the session is resumed and the will has a delay',
  },
  {
    file: 'inbox/wills/store/will.ts',
    before: "return delaySeconds === 0 || expirySeconds === 0 ? 'fire' : 'arm'",
    after: "return 'fire'",
    caughtBy: 'the will waits for its delay',
  },
  {
    file: 'inbox/sessions/store/session.ts',
    before: "const moment = command.discardWill ? 'disconnected' : command.abandoned ? 'abandoned' : 'lost'",
    after: "const moment = command.abandoned ? 'abandoned' : 'lost'",
    caughtBy: 'DISCONNECT with 0x00 discards the will',
  },
  {
    file: 'mqtt/lifecycle/attach.ts',
    before: 'retain: will.retain,',
    after: 'retain: false,',
    caughtBy: 'a will with retain is retained',
  },
  {
    file: 'inbox/sessions/store/session.ts',
    before: 'return command.cleanStart || session.expirySeconds === 0 || sessionEndMs(session) <= nowMs',
    after: 'return session.expirySeconds === 0 || sessionEndMs(session) <= nowMs',
    caughtBy: 'clean start discards the previous session: subscriptions, queue and messages in flight',
  },
  {
    file: 'inbox/sessions/store/session.ts',
    before: 'if (options.expirySeconds !== null) session.expirySeconds = options.expirySeconds',
    after: 'if (options.expirySeconds === 0) session.expirySeconds = options.expirySeconds',
    caughtBy: 'DISCONNECT may change the expiry of a session that has one',
  },
  {
    file: 'domain/message.ts',
    before: 'const left = message.expirySeconds - Math.max(0, waited)',
    after: 'const left = message.expirySeconds - Math.min(0, waited)',
    caughtBy: 'an expired message is not delivered, and others carry their remaining expiry interval',
  },
  {
    file: 'domain/message.ts',
    before: 'const waited = Math.floor((nowMs - hlcToMs(message.timestamp)) / 1000)',
    after: 'const waited = Math.floor((nowMs - hlcToMs(message.timestamp)) / 1000) + 1',
    caughtBy: 'a message that does not wait keeps its expiry interval',
  },
  {
    file: 'mqtt/routing/publication.ts',
    before: 'this.expirySeconds = this.originalExpirySeconds = view.messageExpirySeconds',
    after: 'this.expirySeconds = (this.originalExpirySeconds = view.messageExpirySeconds) - 1',
    caughtBy: 'a message that does not wait keeps its expiry interval',
  },
]

const TAKEOVER_AND_LIMITS: readonly Mutation[] = [
  {
    file: 'mqtt/lifecycle/local-clients.ts',
    before: 'return previous === connection ? null : previous.takeOver()',
    after: 'return previous !== connection ? null : previous.takeOver()',
    caughtBy: 'a second connection of a client id ends the first, with 0x8E',
  },
  {
    file: 'mqtt/lifecycle/session-driver.ts',
    before: 'return this.disconnect(REASON.SESSION_TAKEN_OVER, reason)',
    after: 'return this.disconnect(REASON.ADMINISTRATIVE_ACTION, reason)',
    caughtBy: 'a second connection of a client id ends the first, with 0x8E',
  },
  {
    file: 'mqtt/subscriptions/transient-subscriptions.ts',
    before: 'return fits ? 0 : REASON.QUOTA_EXCEEDED',
    after: 'return 0',
    caughtBy: 'a subscription that needs a disabled feature fails with the specific reason code',
  },
  {
    file: 'inbox/inserts/store/insert.ts',
    before:
      'if (queue.limits.dropNewest) return (opened !== null && dropNewestFromBacklog(txn, opened, message)) || null',
    after: 'if (queue.limits.dropNewest && opened !== null) return dropNewestFromBacklog(txn, opened, message) || null',
    caughtBy: 'a full queue drops the oldest or the newest message, as the tenant has configured',
  },
  {
    file: 'mqtt/listener/ws-frames.ts',
    before: 'if (opcode === TEXT) this.text = true',
    after: 'if (opcode === TEXT) this.text = false',
    caughtBy: 'a text frame closes the connection',
  },
]

export const MUTATIONS: readonly Mutation[] = [
  ...CODEC,
  ...SESSION,
  ...OUTBOUND,
  ...INBOUND,
  ...RETAINED,
  ...ROUTING,
  ...WILLS_AND_EXPIRY,
  ...TAKEOVER_AND_LIMITS,
]
