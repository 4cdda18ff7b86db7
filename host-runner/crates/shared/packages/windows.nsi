; Windows installer for the desktop app. Installs for the current user and needs no elevation.
;
;   makensis -DVERSION=0.1.0 -DPROGRAMS=DIR -DICON=FILE -DOUT=FILE windows.nsi
;
; DIR contains millpond.exe, WebView2Loader.dll, millpond-practice.html, and in `agent` the files that the app installs on new hosts.
Unicode true
SetCompressor /SOLID lzma
!include MUI2.nsh

Name "Millpond"
OutFile "${OUT}"
InstallDir "$LOCALAPPDATA\Programs\Millpond"
RequestExecutionLevel user
!define MUI_ICON "${ICON}"
!define MUI_UNICON "${ICON}"
!define UNINSTALL "Software\Microsoft\Windows\CurrentVersion\Uninstall\Millpond"
!define APP "Software\Classes\AppUserModelId\Millpond"
; Registry location that marks Microsoft's WebView2 Runtime as installed, system-wide or per user.
!define WEBVIEW "Microsoft\EdgeUpdate\Clients\{F3017226-FE2A-4295-8BDF-00C3A9A7E4C5}"

!define MUI_FINISHPAGE_RUN "$INSTDIR\millpond.exe"
!insertmacro MUI_PAGE_DIRECTORY
!insertmacro MUI_PAGE_INSTFILES
!insertmacro MUI_PAGE_FINISH
!insertmacro MUI_UNPAGE_CONFIRM
!insertmacro MUI_UNPAGE_INSTFILES
!insertmacro MUI_LANGUAGE "English"
!insertmacro MUI_LANGUAGE "SimpChinese"
LangString NoWebView ${LANG_ENGLISH} "Millpond requires Microsoft WebView2 Runtime, which is not installed. Download it from developer.microsoft.com/microsoft-edge/webview2, then open Millpond again."
LangString NoWebView ${LANG_SIMPCHINESE} "Millpond 的窗口需要 Microsoft WebView2 Runtime，而这台电脑没有安装。请从 developer.microsoft.com/microsoft-edge/webview2 获取，然后重新打开 Millpond。"

Section
  SetOutPath "$INSTDIR"
  File "${PROGRAMS}/millpond.exe"
  File "${PROGRAMS}/WebView2Loader.dll"
  File "${PROGRAMS}/LICENSE.txt"
  File "${PROGRAMS}/millpond-practice.html"
  SetOutPath "$INSTDIR\agent"
  File "${PROGRAMS}/agent/host-runner"
  File "${PROGRAMS}/agent/microvm"
  File "${PROGRAMS}/agent/millpond-init"
  File "${PROGRAMS}/agent/millpond-web"
  File /r "${PROGRAMS}/agent/arm64"
  File "${PROGRAMS}/agent/third-party.txt"
  File /r "${PROGRAMS}/agent/man"
  File /r "${PROGRAMS}/agent/manual"
  SetOutPath "$INSTDIR"
  CreateShortCut "$SMPROGRAMS\Millpond.lnk" "$INSTDIR\millpond.exe"
  WriteUninstaller "$INSTDIR\uninstall.exe"
  WriteRegStr HKCU "${UNINSTALL}" "DisplayName" "Millpond"
  WriteRegStr HKCU "${UNINSTALL}" "DisplayVersion" "${VERSION}"
  WriteRegStr HKCU "${UNINSTALL}" "DisplayIcon" "$INSTDIR\millpond.exe"
  WriteRegStr HKCU "${UNINSTALL}" "UninstallString" '"$INSTDIR\uninstall.exe"'
  ; The app name that Windows shows on notifications.
  WriteRegStr HKCU "${APP}" "DisplayName" "Millpond"
  ReadRegStr $0 HKLM "Software\WOW6432Node\${WEBVIEW}" "pv"
  ReadRegStr $1 HKCU "Software\${WEBVIEW}" "pv"
  StrCmp "$0$1" "" 0 +2
    MessageBox MB_OK|MB_ICONINFORMATION "$(NoWebView)" /SD IDOK
SectionEnd

; Uninstalling affects neither the pool, which runs on the hosts, nor the app's data in the user's profile.
Section "Uninstall"
  Delete "$INSTDIR\agent\host-runner"
  Delete "$INSTDIR\agent\microvm"
  Delete "$INSTDIR\agent\millpond-init"
  Delete "$INSTDIR\agent\millpond-web"
  RMDir /r "$INSTDIR\agent\arm64"
  Delete "$INSTDIR\agent\third-party.txt"
  RMDir /r "$INSTDIR\agent\man"
  RMDir /r "$INSTDIR\agent\manual"
  RMDir "$INSTDIR\agent"
  Delete "$INSTDIR\millpond.exe"
  Delete "$INSTDIR\WebView2Loader.dll"
  Delete "$INSTDIR\LICENSE.txt"
  Delete "$INSTDIR\millpond-practice.html"
  Delete "$INSTDIR\uninstall.exe"
  RMDir "$INSTDIR"
  Delete "$SMPROGRAMS\Millpond.lnk"
  DeleteRegKey HKCU "${UNINSTALL}"
  DeleteRegKey HKCU "${APP}"
SectionEnd
