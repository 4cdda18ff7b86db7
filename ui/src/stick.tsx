// Entry point of the page on the USB stick.

import { mountFirstHost } from './app/mountFirstHost';

void mountFirstHost(document.querySelector('#root') ?? document.body);
