#pragma once

void install_spin_detector(void);
