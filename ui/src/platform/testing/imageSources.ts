// The pool's registries and proxy for the scripted platform.

import type { Command, ProxySettings, Registry } from '../../api/generated/contract';

const SOURCE_COMMANDS = ['list_registries', 'registry_save', 'get_proxy', 'proxy_save'] as const;

type SourceCommand = Extract<Command, { name: (typeof SOURCE_COMMANDS)[number] }>;

export function isImageSourceCommand(command: Command): command is SourceCommand {
  return SOURCE_COMMANDS.some((name) => name === command.name);
}

export const SAMPLE_REGISTRY: Registry = { name: 'docker.io', user: 'ada', ca_certificate: null, plain_http: false, mirrors: ['mirror.example.com:5000'] };
export const SAMPLE_PROXY: ProxySettings = { url: 'http://proxy.example:3128', user: 'pond', exceptions: ['example.com'] };

/** Like an agent, it omits the passwords from its responses. */
export class ScriptedImageSources {
  private readonly registries = new Map<string, Registry>();
  private proxy: ProxySettings | null = null;

  handle({ name, args }: SourceCommand): unknown {
    switch (name) {
      case 'list_registries':
        return [...this.registries.values()];
      case 'registry_save':
        if (args.registry) this.registries.set(args.name, withoutPassword(args.registry));
        else this.registries.delete(args.name);
        return null;
      case 'get_proxy':
        return this.proxy;
      case 'proxy_save':
        this.proxy = args.proxy && withoutPassword(args.proxy);
        return null;
    }
  }
}

function withoutPassword<Settings extends { password?: string }>(settings: Settings): Settings {
  const copy = { ...settings };
  delete copy.password;
  return copy;
}
