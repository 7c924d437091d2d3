// Generated from the route schemas: npx vitest run test/console/api-types.test.ts -u

export interface Operations {
  'GET /audit': {
    input: { query?: { after?: string | undefined; limit?: number | undefined } }
    result: {
      entries: {
        timeMs: number
        node: string
        caller: string | null
        callerTenant: string | null
        address: string
        protocol: 'http' | 'grpc'
        operation: string
        tenant: string | null
        target: Record<string, string>
        outcome: 'ok' | 'refused' | 'failed'
        error: string | null
      }[]
      next: string | null
    }
  }
  'GET /backup': {
    input: Record<string, never>
    result: Blob
  }
  'GET /backup/pages': {
    input: { query?: { after?: string | undefined } }
    result: Blob
  }
  'GET /balancers': {
    input: Record<string, never>
    result: {
      balancers: { name: string; enabled: boolean; source: 'default' | 'configuration' | 'set' }[]
      plan: { balancer: string; range: string; node: string; id: string; action: string; reason: string }[]
      rules: { name: string; value: string; source: 'default' | 'configuration' | 'set'; otherwise: string }[]
    }
  }
  'PUT /balancers/rules/{name}': {
    input: { params: { name: string }; body: { value: string | number | boolean } }
    result: { name: string; value: string; source: 'default' | 'configuration' | 'set'; otherwise: string }
  }
  'DELETE /balancers/rules/{name}': {
    input: { params: { name: string } }
    result: { name: string; value: string; source: 'default' | 'configuration' | 'set'; otherwise: string }
  }
  'GET /bans': {
    input: {
      query?: {
        kind?: 'client' | 'user' | 'address' | 'certificate' | undefined
        after?: string | undefined
        limit?: number | undefined
      }
    }
    result: {
      bans: {
        tenant: string | null
        kind: 'client' | 'user' | 'address' | 'certificate'
        value: string
        reason: string
        createdMs: number
        expiresMs: number | null
        warnings?: string[]
      }[]
      next: string | null
    }
  }
  'PUT /bans/{kind}/{value}': {
    input: {
      params: { kind: string; value: string }
      body?: { reason?: string | undefined; seconds?: number | null | undefined }
    }
    result: {
      tenant: string | null
      kind: 'client' | 'user' | 'address' | 'certificate'
      value: string
      reason: string
      createdMs: number
      expiresMs: number | null
      warnings?: string[]
    }
  }
  'DELETE /bans/{kind}/{value}': {
    input: { params: { kind: string; value: string } }
    result: {
      tenant: string | null
      kind: 'client' | 'user' | 'address' | 'certificate'
      value: string
      reason: string
      createdMs: number
      expiresMs: number | null
      warnings?: string[]
    }
  }
  'GET /config': {
    input: Record<string, never>
    result: {
      node: string
      config: Record<string, unknown>
      sources: Record<string, string>
      yaml: string
      restartRequired: string[]
    }
  }
  'POST /config/reload': {
    input: Record<string, never>
    result: { node: string; applied: string[]; files: string[]; restartRequired: string[]; warnings: string[] }
  }
  'GET /connector-types': {
    input: Record<string, never>
    result: {
      types: {
        type: 'mqtt' | 'kafka' | 'http'
        label: string
        description: string
        connectionKeys: string[]
        addressExample: string
        optionLabels: Record<string, string>
        options: {
          type: 'boolean' | 'integer' | 'string' | 'secret' | 'choice' | 'list' | 'records'
          sentence: string
          default?: string | number | boolean | null | string[]
          min?: number
          max?: number
          unit?: string
          choices?: (string | number)[]
          required?: boolean
          absent?: string
          live?: boolean
          key: string
        }[]
      }[]
    }
  }
  'GET /connectors': {
    input: Record<string, never>
    result: {
      connectors: {
        tenant: string
        name: string
        type: 'mqtt' | 'kafka' | 'http'
        typeLabel: string
        target: string
        source: 'config' | 'api'
        version: number
        paused: boolean
        state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
        backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
        lastError: { message: string; time: string } | null
        sent: number
        received: number
        deadLetters: number
        retries: number
        sessionsLost: number
        partitions: {
          partition: number
          node: string | null
          since: string | null
          state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
          backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
          lastError: { message: string; time: string } | null
          sent: number
          received: number
          deadLetters: number
          retries: number
          sessionsLost: number
        }[]
        definition: {
          type: unknown
          tenant?: unknown
          partitions?: unknown
          backlog?: unknown
          retry?: unknown
          rate?: unknown
          timeoutMs?: unknown
          deadLetterTopic?: unknown
          [other: string]: unknown
        }
      }[]
      silent: { node: string; error: string }[]
    }
  }
  'GET /decommission/{node}': {
    input: { params: { node: string } }
    result: {
      node: string
      id: string
      state: 'member' | 'leaving' | 'gone'
      plan: {
        store: string
        refused: string[]
        restart: string[]
        warnings: string[]
        replicas: number
        leaders: number
        done: boolean
        remaining: { range: string; role: 'voter' | 'learner'; leads: boolean; waits: string }[]
      } | null
    }
  }
  'POST /decommission/{node}': {
    input: { params: { node: string }; body?: { yes?: boolean | undefined } }
    result: {
      node: string
      id: string
      state: 'member' | 'leaving' | 'gone'
      plan: {
        store: string
        refused: string[]
        restart: string[]
        warnings: string[]
        replicas: number
        leaders: number
        done: boolean
        remaining: { range: string; role: 'voter' | 'learner'; leads: boolean; waits: string }[]
      } | null
    }
  }
  'DELETE /decommission/{node}': {
    input: { params: { node: string } }
    result: {
      node: string
      id: string
      state: 'member' | 'leaving' | 'gone'
      plan: {
        store: string
        refused: string[]
        restart: string[]
        warnings: string[]
        replicas: number
        leaders: number
        done: boolean
        remaining: { range: string; role: 'voter' | 'learner'; leads: boolean; waits: string }[]
      } | null
    }
  }
  'GET /drain/{node}': {
    input: { params: { node: string } }
    result: {
      node: string
      id: string
      draining: boolean
      connections: number
      leaders: number
      quorumAtRisk?: string[]
    }
  }
  'POST /drain/{node}': {
    input: { params: { node: string }; body?: { perSecond?: number | undefined } }
    result: {
      node: string
      id: string
      draining: boolean
      connections: number
      leaders: number
      quorumAtRisk?: string[]
    }
  }
  'DELETE /drain/{node}': {
    input: { params: { node: string } }
    result: {
      node: string
      id: string
      draining: boolean
      connections: number
      leaders: number
      quorumAtRisk?: string[]
    }
  }
  'GET /events': {
    input: {
      query?: {
        after?: string | undefined
        limit?: number | undefined
        client?: string | undefined
        type?:
          | 'client.authenticated-again'
          | 'client.banned'
          | 'client.connected'
          | 'client.disconnected'
          | 'client.refused'
          | 'client.slow'
          | 'deliver.failed'
          | 'deliver.refused'
          | 'plugin.failed'
          | 'publish.denied'
          | 'publish.failed'
          | 'retain.failed'
          | 'route.failed'
          | 'session.stopped'
          | 'settings.changed'
          | 'subscribe.acknowledged'
          | 'subscribe.denied'
          | 'subscribe.failed'
          | 'tenant.quota'
          | 'unsubscribe.acknowledged'
          | 'will.failed'
          | 'will.published'
          | undefined
        search?: string | undefined
        problems?: boolean | undefined
      }
    }
    result: {
      events: {
        id: string
        time: string
        node: string
        type: string
        clientId: string
        reasonCode: number
        detail: Record<string, string | number | boolean>
        tenant: string
        description: string
        problem: boolean
      }[]
      next: string | null
      silent: { node: string; error: string }[]
    }
  }
  'GET /gates': {
    input: Record<string, never>
    result: { held: boolean; gates: { feature: string; open: boolean; lacking: string[] }[] }
  }
  'PUT /gates/hold': {
    input: Record<string, never>
    result: { held: boolean }
  }
  'DELETE /gates/hold': {
    input: Record<string, never>
    result: { held: boolean }
  }
  'GET /history': {
    input: { query?: { seconds?: number | undefined } }
    result: {
      intervalSeconds: number
      times: number[]
      connections: number[]
      sessions: number[]
      retained: number[]
      queuedMessages: number[]
      queuedBytes: number[]
      connects: number[]
      received: number[]
      sent: number[]
      bytesReceived: number[]
      bytesSent: number[]
      latencyP50: (number | null)[]
      latencyP99: (number | null)[]
      drops: { reason: string; rates: number[] }[]
      silent: { node: string; error: string }[]
    }
  }
  'GET /log-level': {
    input: Record<string, never>
    result: {
      nodes?: {
        node?: string
        level?: 'error' | 'warn' | 'info' | 'debug'
        configured?: 'error' | 'warn' | 'info' | 'debug'
      }[]
      silent?: Record<string, unknown>[]
    }
  }
  'PUT /log-level': {
    input: { body: { level: 'error' | 'warn' | 'info' | 'debug' | null; node?: string | undefined } }
    result: {
      nodes?: {
        node?: string
        level?: 'error' | 'warn' | 'info' | 'debug'
        configured?: 'error' | 'warn' | 'info' | 'debug'
      }[]
      silent?: Record<string, unknown>[]
    }
  }
  'GET /members': {
    input: Record<string, never>
    result: {
      cluster: { name: string; id: string | null }
      members: {
        name: string
        id: string
        address: string
        state: 'alive' | 'suspect' | 'dead' | 'left'
        stopped: boolean
        since: string
        version: string
        zone: string | null
        roles: string[]
        self: boolean
        rpc: string | null
        incarnation: number
      }[]
    }
  }
  'GET /members/{id}': {
    input: { params: { id: string } }
    result: {
      name: string
      id: string
      address: string
      state: 'alive' | 'suspect' | 'dead' | 'left'
      stopped: boolean
      since: string
      version: string
      zone: string | null
      roles: string[]
      self: boolean
      rpc: string | null
      incarnation: number
      status: {
        name: string
        hostId: string
        version: string
        connections: number
        tags: string[]
        cluster: { name: string; id: string | null; members: number; alive: number; stopped?: number }
        listeners: { name: string; type: string; address: string }[]
        health: { ready: boolean; reasons: { part: string; message: string }[]; degraded?: boolean; draining?: boolean }
        tolerance?: { nodeFailures: number; limitedBy: string[]; rangesWithoutQuorum: number }
        balancing?: { finished: boolean; pendingRanges: number; pending: string[] }
      }
    }
  }
  'GET /overview': {
    input: Record<string, never>
    result: {
      name: string
      level: 'healthy' | 'degraded' | 'unavailable'
      sentence: string
      partitioned: boolean
      tolerance: { nodeFailures: number; limitedBy: string[]; rangesWithoutQuorum: number }
      balancing: { finished: boolean; pendingRanges: number; pending: string[] }
      nodes: {
        name: string
        id: string
        address: string
        state: 'alive' | 'suspect' | 'dead' | 'left'
        stopped: boolean
        since: string
        version: string
        zone: string | null
        roles: string[]
        self: boolean
        draining: boolean
        decommissioning: boolean
        error: string | null
        health: { ready: boolean; reasons: { part: string; message: string }[] } | null
        connections: number | null
        unreachable: string[] | null
        vitals: { uptimeSeconds: number; cpu: number; memoryBytes: number; received: number; sent: number } | null
        store: {
          full: boolean
          freeBytes: number | null
          sizeBytes: number
          replicas: number
          leaders: number
          diskBytes: number | null
        } | null
      }[]
    }
  }
  'GET /ranges': {
    input: {
      query?: {
        service?: 'cluster' | 'dist' | 'inbox' | 'retain' | undefined
        after?: string | undefined
        limit?: number | undefined
      }
    }
    result: {
      nodes: { name: string; id: string; state: 'alive' | 'suspect' | 'dead' | 'left'; error: string | null }[]
      ranges: {
        id: string
        service: string
        start: string | null
        end: string | null
        epoch: { version: number; confVersion: number }
        term: number
        leader: { node: string; id: string } | null
        joint: boolean
        sizeBytes: number | null
        writeLoad: number | null
        queryLoad: number | null
        replicas: {
          node: string
          id: string
          replica: number
          kind: 'voter' | 'learner'
          role: 'leader' | 'follower' | 'learner' | 'candidate' | null
          commit: number | null
          applied: number | null
          lag: number | null
          logBytes: number | null
          halted: string | null
          note: string
        }[]
      }[]
      next: string | null
    }
  }
  'GET /ranges/{id}': {
    input: { params: { id: string } }
    result: {
      range: {
        id: string
        service: string
        start: string | null
        end: string | null
        epoch: { version: number; confVersion: number }
        term: number
        leader: { node: string; id: string } | null
        joint: boolean
        sizeBytes: number | null
        writeLoad: number | null
        queryLoad: number | null
        replicas: {
          node: string
          id: string
          replica: number
          kind: 'voter' | 'learner'
          role: 'leader' | 'follower' | 'learner' | 'candidate' | null
          commit: number | null
          applied: number | null
          lag: number | null
          logBytes: number | null
          halted: string | null
          note: string
        }[]
      }
      nodes: { name: string; id: string; state: 'alive' | 'suspect' | 'dead' | 'left'; error: string | null }[]
      sentences: string[]
    }
  }
  'POST /ranges/{id}/{act}': {
    input: {
      params: { id: string; act: string }
      body?: { at?: string | undefined; from?: string | undefined; to?: string | undefined }
    }
    result: { done: boolean; message: string }
  }
  'GET /rebalance': {
    input: { query?: { spreadPercent?: number | undefined; perSecond?: number | undefined } }
    result: {
      nodes: {
        name: string
        id: string
        connections: number | null
        moving: { left: number; moved: number }
        excess: number
        error: string | null
      }[]
      spreadPercent: number
      perSecond: number
    }
  }
  'POST /rebalance': {
    input: { body?: { spreadPercent?: number | undefined; perSecond?: number | undefined } }
    result: {
      nodes: {
        name: string
        id: string
        connections: number | null
        moving: { left: number; moved: number }
        excess: number
        error: string | null
      }[]
      spreadPercent: number
      perSecond: number
    }
  }
  'DELETE /rebalance': {
    input: Record<string, never>
    result: {
      nodes: {
        name: string
        id: string
        connections: number | null
        moving: { left: number; moved: number }
        excess: number
        error: string | null
      }[]
      spreadPercent: number
      perSecond: number
    }
  }
  'POST /restore/{backup}': {
    input: {
      params: { backup: string }
      query?: {
        replace?: 'true' | 'false' | undefined
        dryRun?: 'true' | 'false' | undefined
        startConnectors?: 'true' | 'false' | undefined
        continued?: 'true' | 'false' | undefined
        unfinished?: 'true' | 'false' | undefined
        tenant?: string | undefined
        redirectBacklog?: string | undefined
        replaceFirstUser?: 'true' | 'false' | undefined
      }
      body: Blob
    }
    result: {
      counts: {
        restored: {
          setting: number
          row: number
          connector: number
          session: number
          subscription: number
          group: number
          connectorQueue: number
          queued: number
          retained: number
        }
        replaced: {
          setting: number
          row: number
          connector: number
          session: number
          subscription: number
          group: number
          connectorQueue: number
          queued: number
          retained: number
        }
        present: {
          setting: number
          row: number
          connector: number
          session: number
          subscription: number
          group: number
          connectorQueue: number
          queued: number
          retained: number
        }
        skipped: {
          setting: number
          row: number
          connector: number
          session: number
          subscription: number
          group: number
          connectorQueue: number
          queued: number
          retained: number
        }
        expired: {
          setting: number
          row: number
          connector: number
          session: number
          subscription: number
          group: number
          connectorQueue: number
          queued: number
          retained: number
        }
      }
      conflicts: number
      conflictExamples: string[]
      warnings: string[]
      skippedConnectors: string[]
      hasOnlyFirstUser: boolean
    }
  }
  'GET /services': {
    input: Record<string, never>
    result: {
      services: Record<
        string,
        {
          service: string
          id: string
          node: string
          address: string
          version: string
          tags: string[]
          reference: string | null
          weight: number
          draining: boolean
          load: number
        }[]
      >
    }
  }
  'GET /settings': {
    input: Record<string, never>
    result: {
      tenant: string | null
      version: number
      settings: {
        type: 'boolean' | 'integer' | 'string' | 'secret' | 'choice' | 'list' | 'records'
        sentence: string
        default?: string | number | boolean | null | string[]
        min?: number
        max?: number
        unit?: string
        choices?: (string | number)[]
        required?: boolean
        absent?: string
        live?: boolean
        name: string
        group: 'protocol' | 'client' | 'tenant' | 'quotas'
        value: string | number | boolean
        source: 'default' | 'configured-for-all' | 'set-for-all' | 'configured' | 'set' | 'plugin'
      }[]
      warnings: string[]
    }
  }
  'PUT /settings': {
    input: { body: { settings: Record<string, string | number | boolean | null>; version?: number | undefined } }
    result: {
      tenant: string | null
      version: number
      settings: {
        type: 'boolean' | 'integer' | 'string' | 'secret' | 'choice' | 'list' | 'records'
        sentence: string
        default?: string | number | boolean | null | string[]
        min?: number
        max?: number
        unit?: string
        choices?: (string | number)[]
        required?: boolean
        absent?: string
        live?: boolean
        name: string
        group: 'protocol' | 'client' | 'tenant' | 'quotas'
        value: string | number | boolean
        source: 'default' | 'configured-for-all' | 'set-for-all' | 'configured' | 'set' | 'plugin'
      }[]
      warnings: string[]
    }
  }
  'DELETE /settings/{name}': {
    input: { params: { name: string } }
    result: {
      tenant: string | null
      version: number
      settings: {
        type: 'boolean' | 'integer' | 'string' | 'secret' | 'choice' | 'list' | 'records'
        sentence: string
        default?: string | number | boolean | null | string[]
        min?: number
        max?: number
        unit?: string
        choices?: (string | number)[]
        required?: boolean
        absent?: string
        live?: boolean
        name: string
        group: 'protocol' | 'client' | 'tenant' | 'quotas'
        value: string | number | boolean
        source: 'default' | 'configured-for-all' | 'set-for-all' | 'configured' | 'set' | 'plugin'
      }[]
      warnings: string[]
    }
  }
  'GET /status': {
    input: Record<string, never>
    result: {
      name: string
      hostId: string
      version: string
      connections: number
      tags: string[]
      cluster: { name: string; id: string | null; members: number; alive: number; stopped?: number }
      listeners: { name: string; type: string; address: string }[]
      health: { ready: boolean; reasons: { part: string; message: string }[]; degraded?: boolean; draining?: boolean }
      tolerance?: { nodeFailures: number; limitedBy: string[]; rangesWithoutQuorum: number }
      balancing?: { finished: boolean; pendingRanges: number; pending: string[] }
    }
  }
  'GET /stores': {
    input: Record<string, never>
    result: {
      stores: {
        node: string
        id: string
        zone: string | null
        alive: boolean
        draining: boolean
        decommissioning: boolean
        full: boolean
        freeBytes: number | null
        sizeBytes: number
        replicas: number
        leaders: number
        stopped?: boolean
      }[]
    }
  }
  'GET /tenants': {
    input: { query?: { after?: string | undefined; limit?: number | undefined } }
    result: {
      tenants: { tenant: string; connections: number; sessions: number; retained: number; configured: boolean }[]
      next: string | null
      silent: { node: string; error: string }[]
    }
  }
  'GET /tenants/{tenant}/audit': {
    input: { params: { tenant: string }; query?: { after?: string | undefined; limit?: number | undefined } }
    result: {
      entries: {
        timeMs: number
        node: string
        caller: string | null
        callerTenant: string | null
        address: string
        protocol: 'http' | 'grpc'
        operation: string
        tenant: string | null
        target: Record<string, string>
        outcome: 'ok' | 'refused' | 'failed'
        error: string | null
      }[]
      next: string | null
    }
  }
  'GET /tenants/{tenant}/backup': {
    input: { params: { tenant: string } }
    result: Blob
  }
  'GET /tenants/{tenant}/backup/pages': {
    input: { params: { tenant: string }; query?: { after?: string | undefined } }
    result: Blob
  }
  'GET /tenants/{tenant}/bans': {
    input: {
      params: { tenant: string }
      query?: {
        kind?: 'client' | 'user' | 'address' | 'certificate' | undefined
        after?: string | undefined
        limit?: number | undefined
      }
    }
    result: {
      bans: {
        tenant: string | null
        kind: 'client' | 'user' | 'address' | 'certificate'
        value: string
        reason: string
        createdMs: number
        expiresMs: number | null
        warnings?: string[]
      }[]
      next: string | null
    }
  }
  'PUT /tenants/{tenant}/bans/{kind}/{value}': {
    input: {
      params: { tenant: string; kind: string; value: string }
      body?: { reason?: string | undefined; seconds?: number | null | undefined }
    }
    result: {
      tenant: string | null
      kind: 'client' | 'user' | 'address' | 'certificate'
      value: string
      reason: string
      createdMs: number
      expiresMs: number | null
      warnings?: string[]
    }
  }
  'DELETE /tenants/{tenant}/bans/{kind}/{value}': {
    input: { params: { tenant: string; kind: string; value: string } }
    result: {
      tenant: string | null
      kind: 'client' | 'user' | 'address' | 'certificate'
      value: string
      reason: string
      createdMs: number
      expiresMs: number | null
      warnings?: string[]
    }
  }
  'GET /tenants/{tenant}/clients': {
    input: {
      params: { tenant: string }
      query?: {
        after?: string | undefined
        limit?: number | undefined
        search?: string | undefined
        client?: string | undefined
        user?: string | undefined
        state?: 'online' | 'offline' | undefined
        node?: string | undefined
        protocol?: '3.1' | '3.1.1' | '5.0' | undefined
        persistent?: boolean | undefined
        sort?: 'client' | 'backlog' | 'rate' | 'drops' | undefined
      }
    }
    result: {
      sessions: {
        client: string
        state: 'online' | 'offline'
        node: string | null
        user: string
        address: string
        protocol: '3.1' | '3.1.1' | '5.0'
        connectedAt: string | null
        disconnectedAt: string | null
        persistent: boolean
        keepAliveSeconds: number | null
        expirySeconds: number
        subscriptions: number
        queuedMessages: number | null
        queuedBytes: number | null
        inFlight: number | null
        bytesIn: number | null
        bytesOut: number | null
        lost: number | null
        dropped: number
        bytesPerSecond: number | null
      }[]
      next: string | null
      complete: boolean
      time: string
      silent: { node: string; error: string }[]
    }
  }
  'GET /tenants/{tenant}/connectors': {
    input: { params: { tenant: string } }
    result: {
      connectors: {
        tenant: string
        name: string
        type: 'mqtt' | 'kafka' | 'http'
        typeLabel: string
        target: string
        source: 'config' | 'api'
        version: number
        paused: boolean
        state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
        backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
        lastError: { message: string; time: string } | null
        sent: number
        received: number
        deadLetters: number
        retries: number
        sessionsLost: number
        partitions: {
          partition: number
          node: string | null
          since: string | null
          state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
          backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
          lastError: { message: string; time: string } | null
          sent: number
          received: number
          deadLetters: number
          retries: number
          sessionsLost: number
        }[]
        definition: {
          type: unknown
          tenant?: unknown
          partitions?: unknown
          backlog?: unknown
          retry?: unknown
          rate?: unknown
          timeoutMs?: unknown
          deadLetterTopic?: unknown
          [other: string]: unknown
        }
      }[]
      silent: { node: string; error: string }[]
    }
  }
  'POST /tenants/{tenant}/connectors': {
    input: {
      params: { tenant: string }
      body: {
        name: string
        definition: {
          type: unknown
          tenant?: unknown | undefined
          partitions?: unknown | undefined
          backlog?: unknown | undefined
          retry?: unknown | undefined
          rate?: unknown | undefined
          timeoutMs?: unknown | undefined
          deadLetterTopic?: unknown | undefined
          [other: string]: unknown
        }
      }
    }
    result: {
      tenant: string
      name: string
      type: 'mqtt' | 'kafka' | 'http'
      typeLabel: string
      target: string
      source: 'config' | 'api'
      version: number
      paused: boolean
      state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
      backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
      lastError: { message: string; time: string } | null
      sent: number
      received: number
      deadLetters: number
      retries: number
      sessionsLost: number
      partitions: {
        partition: number
        node: string | null
        since: string | null
        state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
        backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
        lastError: { message: string; time: string } | null
        sent: number
        received: number
        deadLetters: number
        retries: number
        sessionsLost: number
      }[]
      definition: {
        type: unknown
        tenant?: unknown
        partitions?: unknown
        backlog?: unknown
        retry?: unknown
        rate?: unknown
        timeoutMs?: unknown
        deadLetterTopic?: unknown
        [other: string]: unknown
      }
      silent: { node: string; error: string }[]
    }
  }
  'GET /tenants/{tenant}/connectors/{name}': {
    input: { params: { tenant: string; name: string } }
    result: {
      tenant: string
      name: string
      type: 'mqtt' | 'kafka' | 'http'
      typeLabel: string
      target: string
      source: 'config' | 'api'
      version: number
      paused: boolean
      state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
      backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
      lastError: { message: string; time: string } | null
      sent: number
      received: number
      deadLetters: number
      retries: number
      sessionsLost: number
      partitions: {
        partition: number
        node: string | null
        since: string | null
        state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
        backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
        lastError: { message: string; time: string } | null
        sent: number
        received: number
        deadLetters: number
        retries: number
        sessionsLost: number
      }[]
      definition: {
        type: unknown
        tenant?: unknown
        partitions?: unknown
        backlog?: unknown
        retry?: unknown
        rate?: unknown
        timeoutMs?: unknown
        deadLetterTopic?: unknown
        [other: string]: unknown
      }
      silent: { node: string; error: string }[]
    }
  }
  'PUT /tenants/{tenant}/connectors/{name}': {
    input: {
      params: { tenant: string; name: string }
      body: {
        definition: {
          type: unknown
          tenant?: unknown | undefined
          partitions?: unknown | undefined
          backlog?: unknown | undefined
          retry?: unknown | undefined
          rate?: unknown | undefined
          timeoutMs?: unknown | undefined
          deadLetterTopic?: unknown | undefined
          [other: string]: unknown
        }
      }
    }
    result: {
      tenant: string
      name: string
      type: 'mqtt' | 'kafka' | 'http'
      typeLabel: string
      target: string
      source: 'config' | 'api'
      version: number
      paused: boolean
      state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
      backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
      lastError: { message: string; time: string } | null
      sent: number
      received: number
      deadLetters: number
      retries: number
      sessionsLost: number
      partitions: {
        partition: number
        node: string | null
        since: string | null
        state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
        backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
        lastError: { message: string; time: string } | null
        sent: number
        received: number
        deadLetters: number
        retries: number
        sessionsLost: number
      }[]
      definition: {
        type: unknown
        tenant?: unknown
        partitions?: unknown
        backlog?: unknown
        retry?: unknown
        rate?: unknown
        timeoutMs?: unknown
        deadLetterTopic?: unknown
        [other: string]: unknown
      }
      silent: { node: string; error: string }[]
      warnings: string[]
    }
  }
  'DELETE /tenants/{tenant}/connectors/{name}': {
    input: { params: { tenant: string; name: string }; query?: { force?: boolean | undefined } }
    result: { tenant: string; name: string; discarded: number | null }
  }
  'POST /tenants/{tenant}/connectors/{name}/pause': {
    input: { params: { tenant: string; name: string } }
    result: {
      tenant: string
      name: string
      type: 'mqtt' | 'kafka' | 'http'
      typeLabel: string
      target: string
      source: 'config' | 'api'
      version: number
      paused: boolean
      state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
      backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
      lastError: { message: string; time: string } | null
      sent: number
      received: number
      deadLetters: number
      retries: number
      sessionsLost: number
      partitions: {
        partition: number
        node: string | null
        since: string | null
        state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
        backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
        lastError: { message: string; time: string } | null
        sent: number
        received: number
        deadLetters: number
        retries: number
        sessionsLost: number
      }[]
      definition: {
        type: unknown
        tenant?: unknown
        partitions?: unknown
        backlog?: unknown
        retry?: unknown
        rate?: unknown
        timeoutMs?: unknown
        deadLetterTopic?: unknown
        [other: string]: unknown
      }
      silent: { node: string; error: string }[]
    }
  }
  'POST /tenants/{tenant}/connectors/{name}/resume': {
    input: { params: { tenant: string; name: string } }
    result: {
      tenant: string
      name: string
      type: 'mqtt' | 'kafka' | 'http'
      typeLabel: string
      target: string
      source: 'config' | 'api'
      version: number
      paused: boolean
      state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
      backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
      lastError: { message: string; time: string } | null
      sent: number
      received: number
      deadLetters: number
      retries: number
      sessionsLost: number
      partitions: {
        partition: number
        node: string | null
        since: string | null
        state: 'unassigned' | 'unknown' | 'retrying' | 'stalled' | 'starting' | 'connecting' | 'connected' | 'paused'
        backlog: { messages: number; bytes: number; oldestAgeMs: number | null; dropped: number } | null
        lastError: { message: string; time: string } | null
        sent: number
        received: number
        deadLetters: number
        retries: number
        sessionsLost: number
      }[]
      definition: {
        type: unknown
        tenant?: unknown
        partitions?: unknown
        backlog?: unknown
        retry?: unknown
        rate?: unknown
        timeoutMs?: unknown
        deadLetterTopic?: unknown
        [other: string]: unknown
      }
      silent: { node: string; error: string }[]
    }
  }
  'POST /tenants/{tenant}/connectors/{name}/test': {
    input: {
      params: { tenant: string; name: string }
      body?: {
        definition?:
          | {
              type: unknown
              tenant?: unknown | undefined
              partitions?: unknown | undefined
              backlog?: unknown | undefined
              retry?: unknown | undefined
              rate?: unknown | undefined
              timeoutMs?: unknown | undefined
              deadLetterTopic?: unknown | undefined
              [other: string]: unknown
            }
          | undefined
      }
    }
    result: { ok: boolean; node: string; error: string | null }
  }
  'GET /tenants/{tenant}/events': {
    input: {
      params: { tenant: string }
      query?: {
        after?: string | undefined
        limit?: number | undefined
        client?: string | undefined
        type?:
          | 'client.authenticated-again'
          | 'client.banned'
          | 'client.connected'
          | 'client.disconnected'
          | 'client.refused'
          | 'client.slow'
          | 'deliver.failed'
          | 'deliver.refused'
          | 'plugin.failed'
          | 'publish.denied'
          | 'publish.failed'
          | 'retain.failed'
          | 'route.failed'
          | 'session.stopped'
          | 'settings.changed'
          | 'subscribe.acknowledged'
          | 'subscribe.denied'
          | 'subscribe.failed'
          | 'tenant.quota'
          | 'unsubscribe.acknowledged'
          | 'will.failed'
          | 'will.published'
          | undefined
        search?: string | undefined
        problems?: boolean | undefined
      }
    }
    result: {
      events: {
        id: string
        time: string
        node: string
        type: string
        clientId: string
        reasonCode: number
        detail: Record<string, string | number | boolean>
        tenant: string
        description: string
        problem: boolean
      }[]
      next: string | null
      silent: { node: string; error: string }[]
    }
  }
  'GET /tenants/{tenant}/explain': {
    input: { params: { tenant: string }; query: { topic: string } }
    result: {
      topic: string
      node: string
      complete: boolean
      receivers: (
        | { kind: 'clients'; filter: string; node: string; total: number | null; clients: string[] }
        | {
            kind: 'session'
            filter: string
            qos: number
            client: string
            node: string | null
            queuedMessages: number | null
            queuedBytes: number | null
            range: string | null
            leader: string | null
          }
        | {
            kind: 'group'
            filter: string
            group: string
            ordered: boolean
            members: { node: string | null; members: number | null }[]
            queuedMessages: number | null
            queuedBytes: number | null
            range: string | null
            leader: string | null
          }
        | { kind: 'plugin'; filter: string; broker: string; receiver: string }
        | { kind: 'connector'; filter: string; qos: number; connector: string; partition: number }
      )[]
      more: number
      silent: { node: string; error: string }[]
    }
  }
  'GET /tenants/{tenant}/groups': {
    input: { params: { tenant: string }; query?: { after?: string | undefined; limit?: number | undefined } }
    result: {
      groups: {
        subscription: string
        group: string
        filter: string
        ordered: boolean
        total: number | null
        online: number | null
        members: { client: string; persistent: boolean; node: string | null; inFlight: number | null }[]
        hasQueue: boolean
        queuedMessages: number | null
        queuedBytes: number | null
      }[]
      next: string | null
      silent: { node: string; error: string }[]
    }
  }
  'GET /tenants/{tenant}/history': {
    input: { params: { tenant: string }; query?: { seconds?: number | undefined } }
    result: {
      intervalSeconds: number
      times: number[]
      connections: number[]
      sessions: number[]
      retained: number[]
      queuedMessages: number[]
      queuedBytes: number[]
      connects: number[]
      received: number[]
      sent: number[]
      bytesReceived: number[]
      bytesSent: number[]
      latencyP50: (number | null)[]
      latencyP99: (number | null)[]
      drops: { reason: string; rates: number[] }[]
      silent: { node: string; error: string }[]
    }
  }
  'GET /tenants/{tenant}/messages': {
    input: { params: { tenant: string }; query: { filter: string | string[]; retained?: boolean | undefined } }
    result: {
      message: {
        topic: string
        payload?: string
        payloadBase64?: string
        qos: 0 | 1 | 2
        retain: boolean
        expirySeconds?: number
        payloadFormatIndicator?: 0 | 1
        contentType?: string
        responseTopic?: string
        correlationData?: string
        clientId?: string
        correlationDataBase64?: string
        userProperties?: Record<string, string | string[]>
        bytes: number
        time: string
      }
      retained: {
        topic: string
        payload?: string
        payloadBase64?: string
        qos: 0 | 1 | 2
        retain: boolean
        expirySeconds?: number
        payloadFormatIndicator?: 0 | 1
        contentType?: string
        responseTopic?: string
        correlationData?: string
        clientId?: string
        correlationDataBase64?: string
        userProperties?: Record<string, string | string[]>
        bytes: number
        time: string
      }
      'retained-end': { count: number; error?: string; code?: string }
    }
  }
  'GET /tenants/{tenant}/messages/sample': {
    input: { params: { tenant: string }; query: { filter: string } }
    result: {
      sample: {
        messages: {
          topic: string
          payload?: string
          payloadBase64?: string
          qos: 0 | 1 | 2
          retain: boolean
          expirySeconds?: number
          payloadFormatIndicator?: 0 | 1
          contentType?: string
          responseTopic?: string
          correlationData?: string
          clientId?: string
          correlationDataBase64?: string
          userProperties?: Record<string, string | string[]>
          bytes: number
          time: string
        }[]
        matched: number
        seconds: number
        silent: { node: string; error: string }[]
      }
    }
  }
  'POST /tenants/{tenant}/publish': {
    input: {
      params: { tenant: string }
      body: {
        topic: string
        payload?: string | undefined
        payloadBase64?: string | undefined
        qos?: 0 | 1 | 2 | undefined
        retain?: boolean | undefined
        expirySeconds?: number | undefined
        payloadFormatIndicator?: 0 | 1 | undefined
        contentType?: string | undefined
        responseTopic?: string | undefined
        correlationData?: string | undefined
        clientId?: string | undefined
        correlationDataBase64?: string | undefined
        userProperties?: Record<string, string | string[]> | undefined
      }
    }
    result: { reasonCode: number; reason: string }
  }
  'POST /tenants/{tenant}/publish/batch': {
    input: {
      params: { tenant: string }
      body: {
        messages: {
          topic: string
          payload?: string | undefined
          payloadBase64?: string | undefined
          qos?: 0 | 1 | 2 | undefined
          retain?: boolean | undefined
          expirySeconds?: number | undefined
          payloadFormatIndicator?: 0 | 1 | undefined
          contentType?: string | undefined
          responseTopic?: string | undefined
          correlationData?: string | undefined
          clientId?: string | undefined
          correlationDataBase64?: string | undefined
          userProperties?: Record<string, string | string[]> | undefined
        }[]
      }
    }
    result: { failed?: number; outcomes?: { reasonCode?: number; reason?: string; error?: string; code?: string }[] }
  }
  'GET /tenants/{tenant}/quotas': {
    input: { params: { tenant: string } }
    result: {
      tenant: string
      quotas: { name: string; kind: 'total' | 'rate'; used: number | null; limit: number | null }[]
      silent: { node: string; error: string }[]
    }
  }
  'GET /tenants/{tenant}/retained': {
    input: {
      params: { tenant: string }
      query?: {
        filter?: string | undefined
        after?: string | undefined
        limit?: number | undefined
        payload?: boolean | undefined
      }
    }
    result: {
      messages: {
        topic: string
        payload?: string
        payloadBase64?: string
        qos: 0 | 1 | 2
        retain: boolean
        expirySeconds?: number
        payloadFormatIndicator?: 0 | 1
        contentType?: string
        responseTopic?: string
        correlationData?: string
        clientId?: string
        correlationDataBase64?: string
        userProperties?: Record<string, string | string[]>
        bytes: number
        time: string
      }[]
      next: string | null
    }
  }
  'DELETE /tenants/{tenant}/retained': {
    input: {
      params: { tenant: string }
      query: { filter: string; after?: string | undefined; limit?: number | undefined }
    }
    result: { cleared: number; next: string | null }
  }
  'POST /tenants/{tenant}/retained/expire': {
    input: { params: { tenant: string }; body: { olderThanSeconds: number } }
    result: { cleared: number }
  }
  'GET /tenants/{tenant}/retained/message': {
    input: { params: { tenant: string }; query: { topic: string } }
    result: {
      topic: string
      payload?: string
      payloadBase64?: string
      qos: 0 | 1 | 2
      retain: boolean
      expirySeconds?: number
      payloadFormatIndicator?: 0 | 1
      contentType?: string
      responseTopic?: string
      correlationData?: string
      clientId?: string
      correlationDataBase64?: string
      userProperties?: Record<string, string | string[]>
      bytes: number
      time: string
    }
  }
  'PUT /tenants/{tenant}/retained/message': {
    input: {
      params: { tenant: string }
      body: {
        topic: string
        payload?: string | undefined
        payloadBase64?: string | undefined
        qos?: 0 | 1 | 2 | undefined
        retain?: boolean | undefined
        expirySeconds?: number | undefined
        payloadFormatIndicator?: 0 | 1 | undefined
        contentType?: string | undefined
        responseTopic?: string | undefined
        correlationData?: string | undefined
        clientId?: string | undefined
        correlationDataBase64?: string | undefined
        userProperties?: Record<string, string | string[]> | undefined
      }
    }
    result: { result: 'stored' | 'cleared' | 'unchanged' }
  }
  'DELETE /tenants/{tenant}/retained/message': {
    input: { params: { tenant: string }; query: { topic: string } }
    result: { cleared: number }
  }
  'GET /tenants/{tenant}/roles': {
    input: {
      params: { tenant: string }
      query?: { prefix?: string | undefined; after?: string | undefined; limit?: number | undefined }
    }
    result: {
      roles: {
        tenant: string
        name: string
        rules: { effect: 'allow' | 'deny'; action: 'publish' | 'subscribe' | 'both'; topics: string[] }[]
        initial: boolean
        warnings?: string[]
      }[]
      next: string | null
    }
  }
  'GET /tenants/{tenant}/roles/{name}': {
    input: { params: { tenant: string; name: string } }
    result: {
      tenant: string
      name: string
      rules: { effect: 'allow' | 'deny'; action: 'publish' | 'subscribe' | 'both'; topics: string[] }[]
      initial: boolean
      warnings?: string[]
    }
  }
  'PUT /tenants/{tenant}/roles/{name}': {
    input: {
      params: { tenant: string; name: string }
      body: { rules: { effect: 'allow' | 'deny'; action: 'publish' | 'subscribe' | 'both'; topics: string[] }[] }
    }
    result: {
      tenant: string
      name: string
      rules: { effect: 'allow' | 'deny'; action: 'publish' | 'subscribe' | 'both'; topics: string[] }[]
      initial: boolean
      warnings?: string[]
    }
  }
  'DELETE /tenants/{tenant}/roles/{name}': {
    input: { params: { tenant: string; name: string } }
    result: { deleted: string }
  }
  'GET /tenants/{tenant}/sessions': {
    input: {
      params: { tenant: string }
      query?: {
        after?: string | undefined
        limit?: number | undefined
        state?: 'online' | 'offline' | undefined
        prefix?: string | undefined
        node?: string | undefined
      }
    }
    result: {
      sessions: {
        client: string
        state: 'online' | 'offline'
        node: string | null
        user: string
        address: string
        protocol: '3.1' | '3.1.1' | '5.0'
        connectedAt: string | null
        disconnectedAt: string | null
        persistent: boolean
        keepAliveSeconds: number | null
        expirySeconds: number
        subscriptions: number
        queuedMessages: number | null
        queuedBytes: number | null
        inFlight: number | null
        bytesIn: number | null
        bytesOut: number | null
        lost: number | null
      }[]
      next: string | null
      silent: { node: string; error: string }[]
    }
  }
  'POST /tenants/{tenant}/sessions/expire': {
    input: { params: { tenant: string }; body: { idleSeconds: number; after?: string | undefined } }
    result: { expired: number; next: string | null }
  }
  'GET /tenants/{tenant}/sessions/{client}': {
    input: { params: { tenant: string; client: string } }
    result: {
      client: string
      state: 'online' | 'offline'
      node: string | null
      user: string
      address: string
      protocol: '3.1' | '3.1.1' | '5.0'
      connectedAt: string | null
      disconnectedAt: string | null
      persistent: boolean
      keepAliveSeconds: number | null
      expirySeconds: number
      subscriptions: number
      queuedMessages: number | null
      queuedBytes: number | null
      inFlight: number | null
      bytesIn: number | null
      bytesOut: number | null
      lost: number | null
    }
  }
  'DELETE /tenants/{tenant}/sessions/{client}': {
    input: {
      params: { tenant: string; client: string }
      query?: { remove?: boolean | undefined; reference?: string | undefined; permanent?: boolean | undefined }
    }
    result: { client: string; disconnected: boolean; removed: boolean }
  }
  'GET /tenants/{tenant}/sessions/{client}/messages': {
    input: {
      params: { tenant: string; client: string }
      query?: { after?: string | undefined; limit?: number | undefined; payload?: boolean | undefined }
    }
    result: {
      messages: {
        sequence: number
        message: {
          topic: string
          payload?: string
          payloadBase64?: string
          qos: 0 | 1 | 2
          retain: boolean
          expirySeconds?: number
          payloadFormatIndicator?: 0 | 1
          contentType?: string
          responseTopic?: string
          correlationData?: string
          clientId?: string
          correlationDataBase64?: string
          userProperties?: Record<string, string | string[]>
          bytes: number
          time: string
        } | null
      }[]
      next: string | null
    }
  }
  'GET /tenants/{tenant}/sessions/{client}/subscriptions': {
    input: {
      params: { tenant: string; client: string }
      query?: { after?: string | undefined; limit?: number | undefined }
    }
    result: {
      subscriptions: {
        filter: string
        qos: number
        noLocal: boolean
        retainAsPublished: boolean
        subscriptionId: number
      }[]
      next: string | null
    }
  }
  'POST /tenants/{tenant}/sessions/{client}/subscriptions': {
    input: {
      params: { tenant: string; client: string }
      body: {
        filter: string
        qos?: number | undefined
        noLocal?: boolean | undefined
        retainAsPublished?: boolean | undefined
        retainHandling?: number | undefined
        subscriptionId?: number | undefined
      }
    }
    result: { filter: string; qos: number; noLocal: boolean; retainAsPublished: boolean; subscriptionId: number }
  }
  'DELETE /tenants/{tenant}/sessions/{client}/subscriptions': {
    input: { params: { tenant: string; client: string }; query: { filter: string } }
    result: { filter: string }
  }
  'GET /tenants/{tenant}/settings': {
    input: { params: { tenant: string } }
    result: {
      tenant: string | null
      version: number
      settings: {
        type: 'boolean' | 'integer' | 'string' | 'secret' | 'choice' | 'list' | 'records'
        sentence: string
        default?: string | number | boolean | null | string[]
        min?: number
        max?: number
        unit?: string
        choices?: (string | number)[]
        required?: boolean
        absent?: string
        live?: boolean
        name: string
        group: 'protocol' | 'client' | 'tenant' | 'quotas'
        value: string | number | boolean
        source: 'default' | 'configured-for-all' | 'set-for-all' | 'configured' | 'set' | 'plugin'
      }[]
      warnings: string[]
    }
  }
  'PUT /tenants/{tenant}/settings': {
    input: {
      params: { tenant: string }
      body: { settings: Record<string, string | number | boolean | null>; version?: number | undefined }
    }
    result: {
      tenant: string | null
      version: number
      settings: {
        type: 'boolean' | 'integer' | 'string' | 'secret' | 'choice' | 'list' | 'records'
        sentence: string
        default?: string | number | boolean | null | string[]
        min?: number
        max?: number
        unit?: string
        choices?: (string | number)[]
        required?: boolean
        absent?: string
        live?: boolean
        name: string
        group: 'protocol' | 'client' | 'tenant' | 'quotas'
        value: string | number | boolean
        source: 'default' | 'configured-for-all' | 'set-for-all' | 'configured' | 'set' | 'plugin'
      }[]
      warnings: string[]
    }
  }
  'DELETE /tenants/{tenant}/settings/{name}': {
    input: { params: { tenant: string; name: string } }
    result: {
      tenant: string | null
      version: number
      settings: {
        type: 'boolean' | 'integer' | 'string' | 'secret' | 'choice' | 'list' | 'records'
        sentence: string
        default?: string | number | boolean | null | string[]
        min?: number
        max?: number
        unit?: string
        choices?: (string | number)[]
        required?: boolean
        absent?: string
        live?: boolean
        name: string
        group: 'protocol' | 'client' | 'tenant' | 'quotas'
        value: string | number | boolean
        source: 'default' | 'configured-for-all' | 'set-for-all' | 'configured' | 'set' | 'plugin'
      }[]
      warnings: string[]
    }
  }
  'GET /tenants/{tenant}/tokens': {
    input: { params: { tenant: string }; query?: { after?: string | undefined; limit?: number | undefined } }
    result: {
      tokens: {
        tenant: string | null
        name: string
        role: 'read' | 'publish' | 'operate' | 'admin'
        createdMs: number
        expiresMs: number | null
      }[]
      next: string | null
    }
  }
  'POST /tenants/{tenant}/tokens': {
    input: {
      params: { tenant: string }
      body: { name: string; role: 'read' | 'publish' | 'operate' | 'admin'; expiresSeconds?: number | undefined }
    }
    result: {
      tenant: string | null
      name: string
      role: 'read' | 'publish' | 'operate' | 'admin'
      createdMs: number
      expiresMs: number | null
      token: string
    }
  }
  'DELETE /tenants/{tenant}/tokens/{name}': {
    input: { params: { tenant: string; name: string } }
    result: { deleted: string }
  }
  'GET /tenants/{tenant}/top': {
    input: { params: { tenant: string }; query?: { limit?: number | undefined } }
    result: {
      seconds: number
      clients: {
        node: string
        tenant: string
        client: string
        waitingBytes: number
        bytesIn: number
        bytesOut: number
        lost: number
      }[]
      slow: {
        node: string
        tenant: string
        client: string
        waitingBytes: number
        bytesIn: number
        bytesOut: number
        lost: number
      }[]
      tenants: { tenant: string; connections: number; messagesIn: number; messagesOut: number }[]
      silent: { node: string; error: string }[]
    }
  }
  'GET /tenants/{tenant}/topics': {
    input: {
      params: { tenant: string }
      query?: {
        prefix?: string | undefined
        from?: string | undefined
        limit?: number | undefined
        payload?: boolean | undefined
      }
    }
    result: {
      levels: {
        name: string
        topic: string
        hasChildren: boolean
        retained: boolean
        live: { messages: number; messagesPerSecond: number } | null
        latest: {
          topic: string
          payload?: string
          payloadBase64?: string
          qos: 0 | 1 | 2
          retain: boolean
          expirySeconds?: number
          payloadFormatIndicator?: 0 | 1
          contentType?: string
          responseTopic?: string
          correlationData?: string
          clientId?: string
          correlationDataBase64?: string
          userProperties?: Record<string, string | string[]>
          bytes: number
          time: string
        } | null
      }[]
      next: string | null
      complete: boolean
      retainedError: string | null
      silent: { node: string; error: string }[]
    }
  }
  'GET /tenants/{tenant}/traces': {
    input: { params: { tenant: string } }
    result: {
      traces: { id: string; until: string; client: string | null; topic: string | null; address: string | null }[]
      silent: { node: string; error: string }[]
    }
  }
  'POST /tenants/{tenant}/traces': {
    input: {
      params: { tenant: string }
      body?: {
        client?: string | undefined
        topic?: string | undefined
        address?: string | undefined
        seconds?: number | undefined
      }
    }
    result: {
      id: string
      until: string
      client: string | null
      topic: string | null
      address: string | null
      silent: { node: string; error: string }[]
    }
  }
  'GET /tenants/{tenant}/traces/{id}': {
    input: {
      params: { tenant: string; id: string }
      query?: { after?: string | undefined; limit?: number | undefined }
    }
    result: {
      id: string
      until: string
      client: string | null
      topic: string | null
      address: string | null
      events: {
        time: string
        node: string
        type: string
        clientId: string
        reasonCode: number
        detail: Record<string, string | number | boolean>
      }[]
      lost: number
      next: string | null
      silent: { node: string; error: string }[]
    }
  }
  'DELETE /tenants/{tenant}/traces/{id}': {
    input: { params: { tenant: string; id: string } }
    result: { id: string; silent: { node: string; error: string }[] }
  }
  'GET /tenants/{tenant}/traces/{id}/events': {
    input: { params: { tenant: string; id: string } }
    result: {
      event: {
        time: string
        node: string
        type: string
        clientId: string
        reasonCode: number
        detail: Record<string, string | number | boolean>
      }
      lost: { count: number }
      silent: { nodes: { node: string; error: string }[] }
    }
  }
  'POST /tenants/{tenant}/user-batch': {
    input: {
      params: { tenant: string }
      query?: { onConflict?: 'skip' | 'update' | undefined; dryRun?: boolean | undefined }
      body: {
        users: {
          name: string
          password?: string | undefined
          passwordHash?: string | null | undefined
          roles?: string[] | undefined
          disabled?: boolean | undefined
          clientId?: string | null | undefined
        }[]
      }
    }
    result: { created: number; updated: number; skipped: number; warnings?: string[] }
  }
  'GET /tenants/{tenant}/user-export': {
    input: { params: { tenant: string }; query?: { format?: 'csv' | 'jsonl' | 'mosquitto' | undefined } }
    result: Blob
  }
  'POST /tenants/{tenant}/user-import': {
    input: {
      params: { tenant: string }
      query?: {
        onConflict?: 'skip' | 'update' | undefined
        dryRun?: boolean | undefined
        format?: 'csv' | 'jsonl' | 'mosquitto' | undefined
        ignoreUnknown?: boolean | undefined
        saltPosition?: 'prefix' | 'suffix' | undefined
        pbkdf2?: string | undefined
        exact?: boolean | undefined
      }
      body: Blob
    }
    result: { created: number; updated: number; skipped: number; warnings?: string[] }
  }
  'GET /tenants/{tenant}/users': {
    input: {
      params: { tenant: string }
      query?: { prefix?: string | undefined; after?: string | undefined; limit?: number | undefined }
    }
    result: {
      users: {
        tenant: string
        name: string
        roles: string[]
        disabled: boolean
        clientId: string | null
        hasPassword: boolean
        createdMs: number
        warnings?: string[]
      }[]
      next: string | null
      total: number
      active: boolean
      tenantFromUser: boolean
    }
  }
  'POST /tenants/{tenant}/users': {
    input: {
      params: { tenant: string }
      body: {
        name: string
        password?: string | undefined
        passwordHash?: string | null | undefined
        roles?: string[] | undefined
        disabled?: boolean | undefined
        clientId?: string | null | undefined
      }
    }
    result: {
      tenant: string
      name: string
      roles: string[]
      disabled: boolean
      clientId: string | null
      hasPassword: boolean
      createdMs: number
      active: boolean
      warnings?: string[]
    }
  }
  'GET /tenants/{tenant}/users/{name}': {
    input: { params: { tenant: string; name: string } }
    result: {
      tenant: string
      name: string
      roles: string[]
      disabled: boolean
      clientId: string | null
      hasPassword: boolean
      createdMs: number
      warnings?: string[]
    }
  }
  'PUT /tenants/{tenant}/users/{name}': {
    input: {
      params: { tenant: string; name: string }
      body?: {
        password?: string | undefined
        passwordHash?: string | null | undefined
        roles?: string[] | undefined
        disabled?: boolean | undefined
        clientId?: string | null | undefined
      }
    }
    result: {
      tenant: string
      name: string
      roles: string[]
      disabled: boolean
      clientId: string | null
      hasPassword: boolean
      createdMs: number
      warnings?: string[]
    }
  }
  'DELETE /tenants/{tenant}/users/{name}': {
    input: { params: { tenant: string; name: string } }
    result: { deleted: string }
  }
  'GET /tenants/{tenant}/users/{name}/access': {
    input: {
      params: { tenant: string; name: string }
      query: { action: 'publish' | 'subscribe'; topic: string; clientId?: string | undefined }
    }
    result: {
      allowed: boolean
      reason: string
      clientId: string
      matches: { role: string; rule: number; effect: 'allow' | 'deny'; pattern: string }[]
    }
  }
  'GET /tokens': {
    input: { query?: { after?: string | undefined; limit?: number | undefined } }
    result: {
      tokens: {
        tenant: string | null
        name: string
        role: 'read' | 'publish' | 'operate' | 'admin'
        createdMs: number
        expiresMs: number | null
      }[]
      next: string | null
    }
  }
  'POST /tokens': {
    input: {
      body: { name: string; role: 'read' | 'publish' | 'operate' | 'admin'; expiresSeconds?: number | undefined }
    }
    result: {
      tenant: string | null
      name: string
      role: 'read' | 'publish' | 'operate' | 'admin'
      createdMs: number
      expiresMs: number | null
      token: string
    }
  }
  'DELETE /tokens/{name}': {
    input: { params: { name: string } }
    result: { deleted: string }
  }
  'GET /top': {
    input: { query?: { limit?: number | undefined } }
    result: {
      seconds: number
      clients: {
        node: string
        tenant: string
        client: string
        waitingBytes: number
        bytesIn: number
        bytesOut: number
        lost: number
      }[]
      slow: {
        node: string
        tenant: string
        client: string
        waitingBytes: number
        bytesIn: number
        bytesOut: number
        lost: number
      }[]
      tenants: { tenant: string; connections: number; messagesIn: number; messagesOut: number }[]
      silent: { node: string; error: string }[]
    }
  }
  'GET /traffic': {
    input: Record<string, never>
    result: {
      rules: {
        prefix: string
        tag: string
        otherwise: 'any' | 'none'
        nodes: { node: string; reference: string | null }[]
      }[]
    }
  }
  'PUT /traffic/{prefix}': {
    input: { params: { prefix: string }; body: { tag: string; otherwise?: 'any' | 'none' | undefined } }
    result: {
      prefix: string
      tag: string
      otherwise: 'any' | 'none'
      nodes: { node: string; reference: string | null }[]
    }
  }
  'DELETE /traffic/{prefix}': {
    input: { params: { prefix: string } }
    result: { prefix: string }
  }
  'GET /whoami': {
    input: Record<string, never>
    result: { name: string; role: 'read' | 'publish' | 'operate' | 'admin'; tenant: string | null }
  }
}

/** Each role includes the ones before it. */
export const ROLES = ['read', 'publish', 'operate', 'admin'] as const

/** The role that each operation needs, and whether a token that is restricted to a tenant may call it. */
export const ACCESS = {
  'GET /audit': ['admin', 'cluster'],
  'GET /backup': ['admin', 'cluster'],
  'GET /backup/pages': ['admin', 'cluster'],
  'GET /balancers': ['read', 'cluster'],
  'PUT /balancers/rules/{name}': ['admin', 'cluster'],
  'DELETE /balancers/rules/{name}': ['admin', 'cluster'],
  'GET /bans': ['read', 'cluster'],
  'PUT /bans/{kind}/{value}': ['operate', 'cluster'],
  'DELETE /bans/{kind}/{value}': ['operate', 'cluster'],
  'GET /config': ['admin', 'cluster'],
  'POST /config/reload': ['admin', 'cluster'],
  'GET /connector-types': ['read', 'cluster'],
  'GET /connectors': ['read', 'cluster'],
  'GET /decommission/{node}': ['read', 'cluster'],
  'POST /decommission/{node}': ['admin', 'cluster'],
  'DELETE /decommission/{node}': ['admin', 'cluster'],
  'GET /drain/{node}': ['read', 'cluster'],
  'POST /drain/{node}': ['operate', 'cluster'],
  'DELETE /drain/{node}': ['operate', 'cluster'],
  'GET /events': ['read', 'cluster'],
  'GET /gates': ['read', 'cluster'],
  'PUT /gates/hold': ['admin', 'cluster'],
  'DELETE /gates/hold': ['admin', 'cluster'],
  'GET /history': ['read', 'cluster'],
  'GET /log-level': ['read', 'cluster'],
  'PUT /log-level': ['operate', 'cluster'],
  'GET /members': ['read', 'cluster'],
  'GET /members/{id}': ['read', 'cluster'],
  'GET /overview': ['read', 'cluster'],
  'GET /ranges': ['read', 'cluster'],
  'GET /ranges/{id}': ['read', 'cluster'],
  'POST /ranges/{id}/{act}': ['admin', 'cluster'],
  'GET /rebalance': ['read', 'cluster'],
  'POST /rebalance': ['operate', 'cluster'],
  'DELETE /rebalance': ['operate', 'cluster'],
  'POST /restore/{backup}': ['admin', 'cluster'],
  'GET /services': ['read', 'cluster'],
  'GET /settings': ['read', 'cluster'],
  'PUT /settings': ['admin', 'cluster'],
  'DELETE /settings/{name}': ['admin', 'cluster'],
  'GET /status': ['read', 'cluster'],
  'GET /stores': ['read', 'cluster'],
  'GET /tenants': ['read', 'cluster'],
  'GET /tenants/{tenant}/audit': ['admin', 'tenant'],
  'GET /tenants/{tenant}/backup': ['admin', 'tenant'],
  'GET /tenants/{tenant}/backup/pages': ['admin', 'tenant'],
  'GET /tenants/{tenant}/bans': ['read', 'tenant'],
  'PUT /tenants/{tenant}/bans/{kind}/{value}': ['operate', 'tenant'],
  'DELETE /tenants/{tenant}/bans/{kind}/{value}': ['operate', 'tenant'],
  'GET /tenants/{tenant}/clients': ['read', 'tenant'],
  'GET /tenants/{tenant}/connectors': ['read', 'tenant'],
  'POST /tenants/{tenant}/connectors': ['admin', 'cluster'],
  'GET /tenants/{tenant}/connectors/{name}': ['read', 'tenant'],
  'PUT /tenants/{tenant}/connectors/{name}': ['admin', 'cluster'],
  'DELETE /tenants/{tenant}/connectors/{name}': ['admin', 'cluster'],
  'POST /tenants/{tenant}/connectors/{name}/pause': ['operate', 'cluster'],
  'POST /tenants/{tenant}/connectors/{name}/resume': ['operate', 'cluster'],
  'POST /tenants/{tenant}/connectors/{name}/test': ['admin', 'cluster'],
  'GET /tenants/{tenant}/events': ['read', 'tenant'],
  'GET /tenants/{tenant}/explain': ['read', 'tenant'],
  'GET /tenants/{tenant}/groups': ['read', 'tenant'],
  'GET /tenants/{tenant}/history': ['read', 'tenant'],
  'GET /tenants/{tenant}/messages': ['publish', 'tenant'],
  'GET /tenants/{tenant}/messages/sample': ['publish', 'tenant'],
  'POST /tenants/{tenant}/publish': ['publish', 'tenant'],
  'POST /tenants/{tenant}/publish/batch': ['publish', 'tenant'],
  'GET /tenants/{tenant}/quotas': ['read', 'tenant'],
  'GET /tenants/{tenant}/retained': ['read', 'tenant'],
  'DELETE /tenants/{tenant}/retained': ['publish', 'tenant'],
  'POST /tenants/{tenant}/retained/expire': ['publish', 'tenant'],
  'GET /tenants/{tenant}/retained/message': ['publish', 'tenant'],
  'PUT /tenants/{tenant}/retained/message': ['publish', 'tenant'],
  'DELETE /tenants/{tenant}/retained/message': ['publish', 'tenant'],
  'GET /tenants/{tenant}/roles': ['read', 'tenant'],
  'GET /tenants/{tenant}/roles/{name}': ['read', 'tenant'],
  'PUT /tenants/{tenant}/roles/{name}': ['admin', 'tenant'],
  'DELETE /tenants/{tenant}/roles/{name}': ['admin', 'tenant'],
  'GET /tenants/{tenant}/sessions': ['read', 'tenant'],
  'POST /tenants/{tenant}/sessions/expire': ['operate', 'tenant'],
  'GET /tenants/{tenant}/sessions/{client}': ['read', 'tenant'],
  'DELETE /tenants/{tenant}/sessions/{client}': ['operate', 'tenant'],
  'GET /tenants/{tenant}/sessions/{client}/messages': ['read', 'tenant'],
  'GET /tenants/{tenant}/sessions/{client}/subscriptions': ['read', 'tenant'],
  'POST /tenants/{tenant}/sessions/{client}/subscriptions': ['operate', 'tenant'],
  'DELETE /tenants/{tenant}/sessions/{client}/subscriptions': ['operate', 'tenant'],
  'GET /tenants/{tenant}/settings': ['read', 'tenant'],
  'PUT /tenants/{tenant}/settings': ['admin', 'cluster'],
  'DELETE /tenants/{tenant}/settings/{name}': ['admin', 'cluster'],
  'GET /tenants/{tenant}/tokens': ['admin', 'tenant'],
  'POST /tenants/{tenant}/tokens': ['admin', 'tenant'],
  'DELETE /tenants/{tenant}/tokens/{name}': ['admin', 'tenant'],
  'GET /tenants/{tenant}/top': ['read', 'tenant'],
  'GET /tenants/{tenant}/topics': ['read', 'tenant'],
  'GET /tenants/{tenant}/traces': ['operate', 'tenant'],
  'POST /tenants/{tenant}/traces': ['operate', 'tenant'],
  'GET /tenants/{tenant}/traces/{id}': ['operate', 'tenant'],
  'DELETE /tenants/{tenant}/traces/{id}': ['operate', 'tenant'],
  'GET /tenants/{tenant}/traces/{id}/events': ['operate', 'tenant'],
  'POST /tenants/{tenant}/user-batch': ['admin', 'tenant'],
  'GET /tenants/{tenant}/user-export': ['admin', 'tenant'],
  'POST /tenants/{tenant}/user-import': ['admin', 'tenant'],
  'GET /tenants/{tenant}/users': ['read', 'tenant'],
  'POST /tenants/{tenant}/users': ['admin', 'tenant'],
  'GET /tenants/{tenant}/users/{name}': ['read', 'tenant'],
  'PUT /tenants/{tenant}/users/{name}': ['admin', 'tenant'],
  'DELETE /tenants/{tenant}/users/{name}': ['admin', 'tenant'],
  'GET /tenants/{tenant}/users/{name}/access': ['read', 'tenant'],
  'GET /tokens': ['admin', 'cluster'],
  'POST /tokens': ['admin', 'cluster'],
  'DELETE /tokens/{name}': ['admin', 'cluster'],
  'GET /top': ['read', 'cluster'],
  'GET /traffic': ['read', 'cluster'],
  'PUT /traffic/{prefix}': ['admin', 'cluster'],
  'DELETE /traffic/{prefix}': ['admin', 'cluster'],
  'GET /whoami': ['read', 'tenant'],
} as const
