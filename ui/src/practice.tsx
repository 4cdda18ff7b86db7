// Entry point of the practice pool's HTML file.

import { loadEngine } from './platform/practice/engine';
import './styles/base.css';

await loadEngine();
